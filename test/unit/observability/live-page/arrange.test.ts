import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';

interface Place {
  readonly x: number;
  readonly y: number;
  readonly width: number;
  readonly height: number;
}

interface Arrangement {
  readonly places: ReadonlyMap<string, Place>;
  readonly width: number;
  readonly height: number;
}

interface Calls {
  readonly from: string;
  readonly to: string;
  readonly callsPerSecond: number;
  readonly inFlight: number;
  readonly failedShare: number;
}

type Arrange = (
  boxes: readonly { id: string; role: string; width: number; height: () => number }[],
  relations: readonly (readonly [string, string])[],
  space: { readonly width: number; readonly gap: number },
) => Arrangement;
type RoutesOf = (
  flows: readonly Calls[],
  arrangement: Arrangement,
  thickness: number,
) => readonly (Calls & { points: Float32Array })[];

// The page is plain JavaScript, which the configuration of the tests does not read.
const load = (name: string): Promise<unknown> =>
  import(new URL(`../../../../src/observability/live-page/${name}`, import.meta.url).href);
const { arrange } = (await load('arrange.js')) as { readonly arrange: Arrange };
const { routesOf } = (await load('routes.js')) as { readonly routesOf: RoutesOf };

const ROLES = ['api', 'gateway', 'store', 'worker'];
const boxesOf = (sizes: readonly number[]): Parameters<Arrange>[0] =>
  ROLES.flatMap((role, i) =>
    Array.from({ length: sizes[i] ?? 0 }, (_, n) => ({ id: `${role}-${n}`, role, width: 172, height: () => 40 })),
  );

describe('the picture of who calls whom', () => {
  it('has callers to the left of those they call', () => {
    const relations = [
      ['gateway', 'api'],
      ['gateway', 'store'],
      ['api', 'store'],
      ['store', 'store'],
    ] as const;
    const { places } = arrange(boxesOf([1, 1, 1]), relations, { width: 1_000, gap: 10 });
    const inOrder = [...places].sort(([, a], [, b]) => a.x - b.x).map(([id]) => id);
    assert.deepEqual(inOrder, ['gateway-0', 'api-0', 'store-0']);
  });

  it('has no boxes that overlap and no line behind a box, whoever calls whom', () => {
    const role = fc.constantFrom(...ROLES);
    const sizes = fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 4, maxLength: 4 });
    fc.assert(
      fc.property(
        sizes,
        fc.array(fc.tuple(role, role), { maxLength: 8 }),
        fc.integer({ min: 320, max: 1_400 }),
        (counts, relations, width) => {
          const boxes = boxesOf(counts);
          const arrangement = arrange(boxes, relations, { width, gap: 10 });
          const places = [...arrangement.places.values()];
          for (const [i, place] of places.entries()) {
            assert.ok(place.x >= 0 && place.x + place.width <= arrangement.width + 1);
            for (const other of places.slice(i + 1)) assert.ok(!isInside(middleOf(other), place));
          }
          const flows = relations.map(([from, to]) => ({
            from: `${from}-0`,
            to: `${to}-0`,
            callsPerSecond: 1,
            inFlight: 0,
            failedShare: 0,
          }));
          for (const { points } of routesOf(flows, arrangement, 3))
            for (let i = 0; i < points.length; i += 2)
              for (const place of places)
                assert.ok(!isInside([points[i] ?? 0, points[i + 1] ?? 0], place), JSON.stringify(relations));
        },
      ),
      { numRuns: 200 },
    );
  });
});

function middleOf({ x, y, width, height }: Place): readonly [number, number] {
  return [x + width / 2, y + height / 2];
}

/** Not at its edge, where lines end. */
function isInside([x, y]: readonly [number, number], place: Place): boolean {
  return x > place.x + 1 && x < place.x + place.width - 1 && y > place.y && y < place.y + place.height;
}
