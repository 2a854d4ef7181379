// A transport on virtual time whose bandwidth is limited. The transport of `TestNetwork` has no
// bottleneck, so streams never compete on it.

const PACKET_BYTES = 16_384;
const SEND_BUFFER_BYTES = 4 * 1_048_576;

/**
 * Returns a transport for one server, whose clients share a link of `megabits` a second in each
 * direction. With `usefulLanes: 1` it behaves like TLS: all bytes leave in the order in which they
 * were written. With more lanes it behaves like QUIC, which sends the lanes' packets round-robin.
 */
export function narrowLink(clock, { roundTripMs, megabits, usefulLanes = 1 }) {
  const [uplink, downlink] = [1, 2].map(() => new Direction(clock, roundTripMs / 2, megabits * 125));
  let accept = (_connection) => {};
  return {
    name: 'narrow',
    async listen({ address, onConnection }) {
      accept = onConnection;
      return { address, close: async () => {} };
    },
    async connect() {
      const [client, server] = [new LinkConnection(uplink, usefulLanes), new LinkConnection(downlink, usefulLanes)];
      [client.remote, server.remote] = [server, client];
      accept(server);
      return client;
    },
  };
}

/** One direction of the link, which sends one packet at a time. */
class Direction {
  #lanes = [];
  #isSending = false;

  constructor(clock, latencyMs, bytesPerMs) {
    Object.assign(this, { clock, latencyMs, bytesPerMs });
  }

  send(lane) {
    if (!this.#lanes.includes(lane)) this.#lanes.push(lane);
    if (!this.#isSending) this.#sendNext();
  }

  #sendNext() {
    const lane = this.#lanes.shift();
    this.#isSending = lane !== undefined;
    if (lane === undefined) return;
    const packet = lane.packets.shift();
    if (lane.packets.length > 0) this.#lanes.push(lane);
    this.clock.schedule(packet.length / this.bytesPerMs, () => {
      this.clock.schedule(this.latencyMs, () => lane.remote.receive(packet));
      lane.onSent(packet);
      this.#sendNext();
    });
  }
}

class LinkConnection {
  peer = { address: 'link:1' };

  constructor(direction, usefulLanes) {
    Object.assign(this, { direction, usefulLanes });
  }

  openLane() {
    const [local, remote] = [new LinkLane(this), new LinkLane(this.remote)];
    [local.remote, remote.remote] = [remote, local];
    return local;
  }

  setHandler(handler) {
    this.handler = handler;
  }

  close() {}
}

class LinkLane {
  packets = [];
  #unsentBytes = 0;
  #isFull = false;

  constructor(connection) {
    this.connection = connection;
  }

  setHandler(handler) {
    this.handler = handler;
  }

  write(bytes) {
    for (let at = 0; at < bytes.length; at += PACKET_BYTES)
      this.packets.push(Buffer.from(bytes.subarray(at, at + PACKET_BYTES)));
    this.#unsentBytes += bytes.length;
    if (bytes.length > 0) this.connection.direction.send(this);
    this.#isFull ||= this.#unsentBytes >= SEND_BUFFER_BYTES;
    return !this.#isFull;
  }

  onSent(packet) {
    this.#unsentBytes -= packet.length;
    if (!this.#isFull || this.#unsentBytes > SEND_BUFFER_BYTES / 2) return;
    this.#isFull = false;
    this.handler.onDrain();
  }

  receive(packet) {
    if (this.handler === undefined) this.connection.handler.onLane(this);
    this.handler.onData(packet);
  }
}
