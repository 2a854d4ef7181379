import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ErrorCode } from '../../../../src/base/errors/codes.ts';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { CloseInfo } from '../../../../src/base/interfaces/transport.ts';
import type { EngineEnd } from '../../../../src/transports/quic/quic-error.ts';
import {
  handshakeError,
  isQuicUnavailable,
  listenError,
  missingBinary,
  toCloseInfo,
} from '../../../../src/transports/quic/quic-error.ts';
import type { DialTarget } from '../../../../src/transports/staggered-race.ts';

const target: DialTarget = {
  address: 'node.local:61000',
  serverName: 'node.local',
  alpn: 'rpcnet/1',
  trust: 'the given ca',
};

/** Who ended a connection, as the engine numbers them. */
const [PROGRAM, PEER, OWN_ENGINE, NETWORK] = [0, 1, 2, 3] as const;

describe('the end of a QUIC connection', () => {
  const ends: readonly { readonly title: string; readonly end: EngineEnd; readonly info: CloseInfo }[] = [
    {
      title: 'the program of the peer',
      end: { by: PROGRAM, code: 65_535, reason: 'done' },
      info: { code: 65_535, reason: 'done', by: 'remote' },
    },
    {
      title: 'the program of the peer with the number of a TLS alert',
      end: { by: PROGRAM, code: 0x100 + 48, reason: '' },
      info: { code: 0x100 + 48, reason: '', by: 'remote' },
    },
    {
      title: 'the network',
      end: { by: NETWORK, code: 0, reason: 'received nothing from the peer within the idle timeout' },
      info: { code: 0, reason: 'received nothing from the peer within the idle timeout', by: 'network' },
    },
    {
      title: 'the engine of the peer',
      end: { by: PEER, code: 7, reason: 'bad frame' },
      info: { code: 0, reason: 'QUIC error 7: bad frame', by: 'remote' },
    },
    {
      title: 'the engine of the peer without a word',
      end: { by: PEER, code: 10, reason: '' },
      info: { code: 0, reason: 'QUIC error 10', by: 'remote' },
    },
    {
      title: 'a close before the handshake was confirmed',
      end: { by: PEER, code: 12, reason: '' },
      info: { code: 0, reason: 'the peer closed the connection during the handshake', by: 'remote' },
    },
    {
      title: 'the own engine',
      end: { by: OWN_ENGINE, code: 3, reason: 'too much data' },
      info: { code: 0, reason: 'QUIC error 3: too much data', by: 'network' },
    },
  ];
  for (const { title, end, info } of ends) {
    it(`is read from ${title}`, () => {
      assert.deepEqual(toCloseInfo(end), info);
    });
  }

  const refusals = [
    { alert: 116, says: /a client certificate is required, but none was sent; set cert and key/ },
    { alert: 48, says: /unknown certificate authority; check that your certificate has not expired/ },
    { alert: 45, says: /certificate expired/ },
    { alert: 42, says: /bad certificate/ },
    { alert: 255, says: /alert 255/ },
  ];
  for (const { alert, says } of refusals) {
    it(`is a refusal by TLS after alert ${alert}`, () => {
      const { code, by, isTlsRefusal, reason } = toCloseInfo({ by: PEER, code: 0x100 + alert, reason: '' });
      assert.deepEqual({ code, by, isTlsRefusal }, { code: 0, by: 'remote', isTlsRefusal: true });
      assert.match(reason, says);
    });
  }
});

describe('the error of a failed QUIC handshake', () => {
  const failures: readonly { readonly end: EngineEnd; readonly code: ErrorCode; readonly says: RegExp }[] = [
    { end: alert(120), code: 'FAILED_PRECONDITION', says: /node\.local:61000 does not speak rpcnet\/1/ },
    {
      end: alert(48),
      code: 'UNAUTHENTICATED',
      says: /not signed by the given ca \(unknown authority\); ca must hold its issuer/,
    },
    { end: alert(45), code: 'UNAUTHENTICATED', says: /has expired or is not valid yet/ },
    { end: alert(42), code: 'UNAUTHENTICATED', says: /not valid for "node\.local"/ },
    { end: alert(116), code: 'UNAUTHENTICATED', says: /a client certificate is required/ },
    { end: alert(99), code: 'UNAUTHENTICATED', says: /alert 99/ },
    { end: { by: PEER, code: 1, reason: 'broken' }, code: 'UNAVAILABLE', says: /with QUIC: QUIC error 1: broken$/ },
    {
      end: { by: PEER, code: 2, reason: '' },
      code: 'UNAVAILABLE',
      says: /the server is full; try again later, or raise its maxConnections$/,
    },
    {
      end: { by: PEER, code: 12, reason: '' },
      code: 'UNAVAILABLE',
      says: /closed the connection during the handshake$/,
    },
    {
      end: { by: NETWORK, code: 0, reason: 'no route' },
      code: 'UNAVAILABLE',
      says: /Cannot connect to node\.local:61000 with QUIC: no route$/,
    },
  ];
  for (const { end, code, says } of failures) {
    it(`is ${code} when ${end.by === NETWORK ? 'the network' : `code 0x${end.code.toString(16)}`} ended it`, () => {
      const error = handshakeError(end, target);
      assert.equal(error.code, code);
      assert.equal(error.notTaken, code === 'UNAVAILABLE');
      assert.match(error.message, says);
    });
  }

  it('is UNAVAILABLE after an alert that could be forged', () => {
    for (const by of [PROGRAM, PEER]) assert.equal(handshakeError({ ...alert(48), by }, target).code, 'UNAVAILABLE');
  });
});

function alert(number: number): EngineEnd {
  return { by: OWN_ENGINE, code: 0x100 + number, reason: '' };
}

describe('what the QUIC engine throws', () => {
  const own = new RpcError('NOT_FOUND', 'ours');
  const cases: readonly { readonly thrown: Error; readonly code: ErrorCode; readonly says: RegExp }[] = [
    { thrown: own, code: 'NOT_FOUND', says: /^ours$/ },
    { thrown: new Error('98: Address already in use'), code: 'ALREADY_EXISTS', says: /0\.0\.0\.0:1 is in use/ },
    {
      thrown: new Error('13: Permission denied'),
      code: 'PERMISSION_DENIED',
      says: /Permission denied to listen on 0\.0\.0\.0:1/,
    },
    {
      thrown: new Error('99: Cannot assign'),
      code: 'INVALID_ARGUMENT',
      says: /This machine has no address 0\.0\.0\.0:1/,
    },
    { thrown: new Error('0: odd'), code: 'UNAVAILABLE', says: /Listening on 0\.0\.0\.0:1 failed: 0: odd/ },
  ];
  for (const { thrown, code, says } of cases) {
    it(`is ${code} for "${thrown.message}"`, () => {
      const error = listenError(thrown, '0.0.0.0:1');
      assert.equal(error.code, code);
      assert.match(error.message, says);
    });
  }

  it('says so when there is no binary for this machine', () => {
    const cause = new Error("version `GLIBC_2.17' not found\nmore");
    const error = missingBinary(cause);
    assert.deepEqual([error.code, error.cause, isQuicUnavailable(error)], ['FAILED_PRECONDITION', cause, true]);
    assert.match(
      error.message,
      /no QUIC engine for \w+-\w+ \(version `GLIBC_2\.17' not found\)\. Use the transport tls/,
    );
    assert.equal(isQuicUnavailable(own), false);
  });
});
