import type { Plan } from './plan.ts';

/** Removes calls, faults, nodes and then optional fields from a plan, for as long as it still fails. */
export async function shrink(original: Plan, fails: (plan: Plan) => Promise<boolean>): Promise<Plan> {
  let plan = original;
  async function adopt(smaller: Plan): Promise<boolean> {
    if (await fails(smaller)) plan = smaller;
    return plan === smaller;
  }
  async function shorten(list: 'calls' | 'faults' | 'nodes'): Promise<void> {
    for (let size = Math.ceil(plan[list].length / 2); size > 0; size = Math.floor(size / 2)) {
      for (let start = 0; start < plan[list].length; ) {
        if (!(await adopt({ ...plan, [list]: plan[list].toSpliced(start, size) }))) start += size;
      }
    }
  }
  for (let before: Plan | undefined; before !== plan; ) {
    before = plan;
    for (const list of ['calls', 'faults', 'nodes'] as const) await shorten(list);
    for (const field of optionalFields(plan)) await adopt(withoutField(plan, field));
  }
  return plan;
}

function optionalFields({ network, nodes, faults, calls }: Plan): Set<string> {
  const entries = [network, ...nodes, ...faults, ...calls].flatMap((part) => Object.entries(part));
  return new Set(
    entries.filter(([field, value]) => value !== undefined && !REQUIRED.has(field)).map(([field]) => field),
  );
}

function withoutField(plan: Plan, field: string): Plan {
  return JSON.parse(JSON.stringify(plan, (key, value) => (key === field ? undefined : value)));
}

const REQUIRED = new Set(['id', 'kind', 'by', 'at', 'items', 'name', 'tier', 'node']);
