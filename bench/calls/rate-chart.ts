import { formatRate } from '../shared/format.ts';

interface Rate {
  readonly name: string;
  readonly perSecond: number;
}

/** Draws a bar for each library, the fastest first, as an SVG image that follows the reader's choice of light or dark. */
export function drawRates(title: string, rates: readonly Rate[]): string {
  const sorted = [...rates].sort((a, b) => b.perSecond - a.perSecond);
  const most = sorted[0]?.perSecond ?? 1;
  const height = TOP + ROW * sorted.length + 12;
  const bars = sorted.map(({ name, perSecond }, index) => {
    const y = TOP + ROW * index;
    const width = Math.max(2, Math.round((perSecond / most) * (RIGHT - LEFT)));
    const isOwn = name.startsWith('RpcNet');
    return `<text x="16" y="${y + 15}"${isOwn ? ' class="own"' : ''}>${name}</text><rect${isOwn ? ' class="bar own"' : ' class="bar"'} x="${LEFT}" y="${y + 2}" width="${width}" height="16" rx="3"/><text class="quiet" x="${LEFT + width + 8}" y="${y + 15}">${formatRate(perSecond)}</text>`;
  });
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" height="${height}" role="img" aria-label="${title}">
<style>${STYLE}</style>
<rect class="page" x="0.5" y="0.5" width="${WIDTH - 1}" height="${height - 1}" rx="8"/>
<text class="title" x="16" y="28">${title}</text>
${bars.join('\n')}
</svg>
`;
}

const WIDTH = 640;
const LEFT = 256;
const RIGHT = 570;
const TOP = 44;
const ROW = 26;
const STYLE = `
text{font:14px system-ui,sans-serif;fill:#1f2328}.title,text.own{font-weight:600}.quiet{fill:#59636e}.page{fill:#fff;stroke:#d1d9e0}.bar{fill:#afb8c1}.bar.own{fill:#0969da}
@media(prefers-color-scheme:dark){text{fill:#f0f6fc}.quiet{fill:#9198a1}.page{fill:#0d1117;stroke:#3d444d}.bar{fill:#656c76}.bar.own{fill:#4493f8}}
`;
