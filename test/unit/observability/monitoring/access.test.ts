import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  type AccessOptions,
  hostRefusalOf,
  type RequestSender,
  refusalOf,
} from '../../../../src/observability/monitoring/access.ts';

interface Case {
  readonly title: string;
  readonly path?: string;
  readonly ip?: string;
  readonly headers?: RequestSender['headers'];
  readonly options?: AccessOptions;
  readonly status: number | undefined;
}

const cases: readonly Case[] = [
  { title: 'is served to this machine', status: undefined },
  { title: 'is served to this machine over IPv6', ip: '::1', headers: { host: '[::1]:9700' }, status: undefined },
  { title: 'is served to this machine on a socket for both', ip: '::ffff:127.0.0.1', status: undefined },
  { title: 'is not served by a name that leads here', headers: { host: 'evil.example:9700' }, status: 421 },
  { title: 'is not served without a host', headers: {}, status: 421 },
  {
    title: 'is not served by a name that begins like an address',
    headers: { host: '127.0.0.1.evil.example' },
    status: 421,
  },
  {
    title: 'is served by a name that is allowed',
    headers: { host: 'Ops.example' },
    options: { allowedHosts: ['ops.EXAMPLE'] },
    status: undefined,
  },
  { title: 'is not served to others without a token', ip: '10.0.0.7', status: 403 },
  {
    title: 'is not served to what a proxy passes on',
    headers: { host: 'localhost', 'x-forwarded-for': '10.0.0.7' },
    status: 403,
  },
  {
    title: 'is not served to what nginx passes on',
    headers: { host: 'localhost', 'x-real-ip': '10.0.0.7' },
    status: 403,
  },
  { title: 'is not served to what a sidecar passes on', ip: '127.0.0.6', status: 403 },
  {
    title: 'is served to others once there is a token',
    ip: '10.0.0.7',
    options: { token: 'secret' },
    status: undefined,
  },
  {
    title: 'shows this machine no data without it, because that may be a proxy',
    path: '/api/stream',
    options: { token: 'secret' },
    status: 401,
  },
  {
    title: 'shows others no data without it',
    path: '/api/stream',
    ip: '10.0.0.7',
    options: { token: 'secret' },
    status: 401,
  },
  {
    title: 'shows others no data with a wrong one',
    path: '/api/stream',
    ip: '10.0.0.7',
    headers: { host: '10.0.0.1', authorization: 'Bearer secre' },
    options: { token: 'secret' },
    status: 401,
  },
  {
    title: 'shows others its data with the right one',
    path: '/api/stream',
    ip: '10.0.0.7',
    headers: { host: '10.0.0.1', authorization: 'Bearer secret' },
    options: { token: 'secret' },
    status: undefined,
  },
  {
    title: 'accepts a token that is sent as UTF-8',
    path: '/api/stream',
    ip: '10.0.0.7',
    headers: { host: '10.0.0.1', authorization: Buffer.from('Bearer пароль').toString('latin1') },
    options: { token: 'пароль' },
    status: undefined,
  },
];

describe('the page of an admin port', () => {
  for (const {
    title,
    path = '/',
    ip = '127.0.0.1',
    headers = { host: '127.0.0.1:9700' },
    options = {},
    status,
  } of cases)
    it(title, () => assert.equal(refusalOf(path, { ip, headers }, options)?.status, status));
});

describe('an admin port that listens on all addresses', () => {
  const statusOf = (path: string, ip: string) =>
    hostRefusalOf(path, { ip, headers: { host: 'shop.example.com' } }, { boundIp: '::' })?.status;

  it('refuses a public host name from loopback', () => {
    for (const path of ['/metrics', '/sd'])
      for (const ip of ['127.0.0.1', '::ffff:127.0.0.1', '::1']) assert.equal(statusOf(path, ip), 421);
  });

  it('serves other machines and probes under any name', () => {
    assert.equal(statusOf('/metrics', '10.0.0.7'), undefined);
    for (const path of ['/livez', '/readyz']) assert.equal(statusOf(path, '127.0.0.1'), undefined);
  });
});
