import { createCipheriv, createHmac } from 'node:crypto';
import { once } from 'node:events';
import { connect as connectTcp, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { type ConnectionOptions, connect as connectTls } from 'node:tls';

/** A TLS client that encrypts its own records after the handshake (RFC 8446, 5.2 and 7), so it can send what Node.js would not. It ignores all answers. */
export class RecordClient {
  /** Records must be written to it in the order in which they were made. */
  readonly socket: Socket;
  #keys: Keys;

  static async connect(port: number, options: ConnectionOptions): Promise<RecordClient> {
    const socket = connectTcp(port, '127.0.0.1').on('error', () => undefined);
    const wire = new Duplex({ read: () => undefined, write: (bytes, _, done) => socket.write(bytes, done) });
    socket.on('data', (bytes) => wire.push(bytes));
    const tls = connectTls({ ...options, socket: wire, servername: 'localhost', ciphers: 'TLS_AES_256_GCM_SHA384' });
    let log = '';
    tls.resume().on('keylog', (line) => {
      log += line;
    });
    await once(tls, 'session');
    socket.removeAllListeners('data').resume();
    return new RecordClient(socket, Buffer.from(/CLIENT_TRAFFIC_SECRET_0 \w+ (\w+)/.exec(log)?.[1] ?? '', 'hex'));
  }

  constructor(socket: Socket, secret: Buffer) {
    this.socket = socket;
    this.#keys = keysOf(secret);
  }

  data(bytes: Iterable<number>): Buffer {
    return this.#encrypt([...bytes, APPLICATION_DATA]);
  }

  /** The only alert that does not end a connection: `user_canceled`. */
  warning(): Buffer {
    return this.#encrypt([1, 90, ALERT]);
  }

  keyUpdate(): Buffer {
    const record = this.#encrypt([24, 0, 0, 1, 1, HANDSHAKE]);
    this.#keys = keysOf(expand(this.#keys.secret, 'traffic upd', 48));
    return record;
  }

  #encrypt(content: number[]): Buffer {
    const header = Buffer.from([APPLICATION_DATA, 3, 3, 0, 0]);
    header.writeUInt16BE(content.length + 16, 3);
    const nonce = Buffer.from(this.#keys.iv);
    nonce.writeInt32BE(nonce.readInt32BE(8) ^ this.#keys.records++, 8);
    const cipher = createCipheriv('aes-256-gcm', this.#keys.key, nonce).setAAD(header);
    return Buffer.concat([header, cipher.update(Buffer.from(content)), cipher.final(), cipher.getAuthTag()]);
  }
}

interface Keys {
  readonly secret: Buffer;
  readonly key: Buffer;
  readonly iv: Buffer;
  records: number;
}

function keysOf(secret: Buffer): Keys {
  return { secret, key: expand(secret, 'key', 32), iv: expand(secret, 'iv', 12), records: 0 };
}

function expand(secret: Buffer, label: string, bytes: number): Buffer {
  const name = Buffer.from(`tls13 ${label}`);
  const info = Buffer.from([0, bytes, name.length, ...name, 0, 1]);
  return createHmac('sha384', secret).update(info).digest().subarray(0, bytes);
}

const ALERT = 21;
const HANDSHAKE = 22;
const APPLICATION_DATA = 23;
