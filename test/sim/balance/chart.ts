export interface ChartSeries {
  readonly name: string;
  /** One for each row of the chart; Infinity when there is no such time, because calls fail. */
  readonly valuesMs: readonly number[];
}

interface Chart {
  readonly title: string;
  readonly rows: readonly string[];
  readonly series: readonly ChartSeries[];
}

/** Draws times as dots on a logarithmic scale, as an SVG image that is legible on a telephone and follows the reader's choice of light or dark. */
export function drawChart({ title, rows, series }: Chart): string {
  const top = 44 + 22 * Math.ceil(series.length / 2);
  const bottom = top + ROW * rows.length;
  const legend = series.map(({ name }, index) => {
    const [x, y] = [16 + 228 * (index % 2), 50 + 22 * Math.floor(index / 2)];
    return `${mark(index, x + 5, y - 5)}<text x="${x + 18}" y="${y}">${name}</text>`;
  });
  const grid = TICKS_MS.map((ms) => {
    const label = ms < 1_000 ? `${ms} ms` : `${ms / 1_000} s`;
    return `<path class="grid" d="M${xOf(ms)} ${top}V${bottom}"/><text class="quiet" text-anchor="middle" x="${xOf(ms)}" y="${bottom + 18}">${label}</text>`;
  });
  grid.push(`<text class="quiet" text-anchor="middle" x="${FAILED}" y="${bottom + 18}">fail</text>`);
  const lines = rows.map((row, index) => {
    const y = top + ROW * (index + 0.5);
    const dots = series.map(({ valuesMs }, place) => dot(place, valuesMs[index] as number, y)).reverse();
    return `<path class="grid" d="M${LEFT} ${y}H${RIGHT}"/><text x="16" y="${y + 5}">${row}</text>${dots.join('')}`;
  });
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${bottom + 30}" width="${WIDTH}" height="${bottom + 30}" role="img" aria-label="${title}">
<style>${STYLE}</style>
<rect class="page" x="0.5" y="0.5" width="${WIDTH - 1}" height="${bottom + 29}" rx="8"/>
<text class="title" x="16" y="26">${title}</text>
${[...legend, ...grid, ...lines].join('\n')}
</svg>
`;
}

function dot(series: number, ms: number, y: number): string {
  if (ms !== Number.POSITIVE_INFINITY) return mark(series, xOf(ms), y);
  // Calls fail: side by side at the end of the row.
  const x = FAILED + 7 * (2 * series - 5);
  return `<path class="s${series} cross" d="M${x - 4} ${y - 4}l8 8m0 -8l-8 8"/>`;
}

function mark(series: number, x: number, y: number): string {
  return `<circle class="s${series}" cx="${x}" cy="${y}" r="${series === 0 ? 7 : 5}"/>`;
}

function xOf(ms: number): number {
  const [first, last] = [TICKS_MS[0] as number, TICKS_MS.at(-1) as number];
  const share = Math.log(Math.min(Math.max(ms, first), last) / first) / Math.log(last / first);
  return Math.round(LEFT + 8 + share * (FAILED - LEFT - 60));
}

const WIDTH = 480;
const LEFT = 120;
const RIGHT = 464;
/** Where the marks of the third and fourth series stand when calls fail. */
const FAILED = 440;
const ROW = 34;
const TICKS_MS: readonly number[] = [100, 300, 1_000, 3_000, 10_000];
const STYLE = `
text{font:14px system-ui,sans-serif;fill:#1f2328}.title{font-weight:600}.quiet{fill:#59636e;font-size:12px}.page{fill:#fff;stroke:#d1d9e0}.grid{stroke:#d1d9e0;fill:none}
.s0{fill:none;stroke:#59636e;stroke-width:2}.s1{fill:#0969da}.s2{fill:#d4791f}.s3{fill:#b35bc4}.cross{fill:none;stroke-width:2.5}.s2.cross{stroke:#d4791f}.s3.cross{stroke:#b35bc4}
@media(prefers-color-scheme:dark){text{fill:#f0f6fc}.quiet{fill:#9198a1}.page{fill:#0d1117;stroke:#3d444d}.grid{stroke:#3d444d}.s0{stroke:#9198a1}.s1{fill:#4493f8}}
`;
