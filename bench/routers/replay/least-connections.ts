// The baseline of a replay: ignores prompts, and takes the server with the fewest open requests, in rotation among equals.
import type { Routing } from './replay.ts';

/** Needs no process. Each router counts only its own requests. */
export function createLeastConnections(serverCount: number): Routing {
  const routers: Set<number>[][] = [];
  return {
    async start(router) {
      routers[router] = Array.from({ length: serverCount }, () => new Set());
    },
    async send(id, _turn, router) {
      const open = routers[router] ?? [];
      const rotated = [...open.slice(id % serverCount), ...open.slice(0, id % serverCount)];
      const fewest = rotated.reduce((best, other) => (other.size < best.size ? other : best));
      fewest.add(id);
      return { id, server: open.indexOf(fewest) };
    },
    async sendFirstToken() {},
    async end(id) {
      for (const open of routers.flat()) open.delete(id);
      return undefined;
    },
    async close() {},
  };
}
