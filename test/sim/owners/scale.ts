import { ServiceKeys } from '../../../src/cluster/ownership/service-keys.ts';
import { RoomsCluster } from '../../support/rooms.ts';

/** For each kind of planned change among so many workers: the requests between workers, and the longest delay of a call. */
export async function measureChanges(workers) {
  const rooms = await RoomsCluster.start([], { saveMs: 20, keyCount: 5 * workers });
  await rooms.run(Promise.all(Array.from({ length: workers }, (_, index) => rooms.worker(`w${index}`))));
  await rooms.network.advance(5_000);
  await rooms.run(rooms.writeAll());
  const changes = {
    none: () => {},
    tag: () => rooms.nodes.get('w2').cluster.setTag('note', 'new'),
    join: () => rooms.worker('new'),
    unready: () => rooms.nodes.get('w1').server.health.set('', 'NOT_SERVING'),
    ready: () => rooms.nodes.get('w1').server.health.set('', 'SERVING'),
    stop: () => rooms.stop('w0'),
  };
  const { respond } = ServiceKeys.prototype;
  const rows = [];
  ServiceKeys.prototype.respond = function (standing) {
    rows.at(-1).messages++;
    return respond.call(this, standing);
  };
  try {
    for (const [change, make] of Object.entries(changes)) {
      rows.push({ workers, change, messages: 0 });
      rooms.slowestMs = 0;
      await rooms.run(rooms.underLoad(Promise.all([make(), rooms.sleep(2_000)]), () => rooms.writeAll(), 150));
      Object.assign(rows.at(-1), {
        slowestMs: Math.round(rooms.slowestMs),
        violations: Object.keys(await rooms.run(rooms.audit())).join(),
      });
    }
  } finally {
    ServiceKeys.prototype.respond = respond;
  }
  return rows;
}
