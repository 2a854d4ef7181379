import { writeFile } from 'node:fs/promises';
import type { Profiler } from 'node:inspector';
import { Session } from 'node:inspector/promises';

/** A CPU profiler that can pause, so that a profile holds only the rounds in which this process had work. */
export class RoundProfiler {
  #session: Session | undefined;
  readonly #parts: Profiler.Profile[] = [];

  async resume(): Promise<void> {
    if (this.#session === undefined) {
      this.#session = new Session();
      this.#session.connect();
      await this.#session.post('Profiler.enable');
    }
    await this.#session.post('Profiler.start');
  }

  async pause(): Promise<void> {
    if (this.#session !== undefined) this.#parts.push((await this.#session.post('Profiler.stop')).profile);
  }

  /** Writes a `.cpuprofile` file, and forgets its samples. */
  write(path: string): Promise<void> {
    return writeFile(path, JSON.stringify(joinProfiles(this.#parts.splice(0))));
  }
}

/** One profile with the samples of all parts, without the time between them. Equal call stacks share a node. */
export function joinProfiles(parts: readonly Profiler.Profile[]): Profiler.Profile {
  const nodes = new Map<
    string,
    { id: number; callFrame: Profiler.ProfileNode['callFrame']; hitCount: number; children: number[] }
  >();
  const samples: number[] = [];
  const timeDeltas: number[] = [];
  for (const part of parts) {
    const partNodes = new Map(part.nodes.map((node) => [node.id, node]));
    const joinedIds = new Map<number, number>();
    const add = ({ id, callFrame, hitCount = 0, children = [] }: Profiler.ProfileNode, parentId: number): number => {
      const key = [
        parentId,
        callFrame.scriptId,
        callFrame.lineNumber,
        callFrame.columnNumber,
        callFrame.functionName,
      ].join();
      const joined = nodes.get(key) ?? { id: nodes.size + 1, callFrame, hitCount: 0, children: [] };
      nodes.set(key, joined);
      joinedIds.set(id, joined.id);
      joined.hitCount += hitCount;
      for (const child of children) {
        const childId = add(partNodes.get(child) as Profiler.ProfileNode, joined.id);
        if (!joined.children.includes(childId)) joined.children.push(childId);
      }
      return joined.id;
    };
    add(part.nodes[0] as Profiler.ProfileNode, 0);
    for (const [index, id] of (part.samples ?? []).entries()) {
      samples.push(joinedIds.get(id) as number);
      // The time before the first sample is that of starting the profiler.
      timeDeltas.push(index === 0 ? 0 : (part.timeDeltas?.[index] ?? 0));
    }
  }
  return {
    nodes: [...nodes.values()],
    startTime: 0,
    endTime: timeDeltas.reduce((sum, delta) => sum + delta, 0),
    samples,
    timeDeltas,
  };
}
