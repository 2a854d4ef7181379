// The library's messages advise its options. A user of `rpcnet gateway` or `rpcnet expose` has
// flags instead.
import type { LogFields, Logger } from '../base/interfaces/environment.ts';

/** Returns a message with the flag in place of each option that it names. */
export function withFlagNames(message: string): string {
  const [codeOnly] = CODE_ONLY.exec(message) ?? [];
  return message
    .replace(/ \(gossipAddress [^)]*\)/u, '')
    .replace(/\b[a-z]+(?:[A-Z][a-z]+)+\b/gu, (name) => FLAGS[name] ?? name)
    .replace(/\b[Tt]he option (\w+)/gu, (whole, name: string) => WORD_FLAGS[name] ?? whole)
    .concat(codeOnly ? ` (${codeOnly} has no flag: use startGateway or exposeServer of rpcnet/models)` : '')
    .replace(/^Expected (\w+)(?= to be |\[)/u, (whole, name: string) =>
      WORD_FLAGS[name] ? `Expected ${WORD_FLAGS[name]}` : whole,
    );
}

/** Returns a logger whose messages, errors and reasons name flags. */
export function loggerWithFlagNames(logger: Logger): Logger {
  const at =
    (level: 'debug' | 'info' | 'warn' | 'error') =>
    (message: string, fields?: LogFields): void => {
      const { error, reason } = fields ?? {};
      logger[level](withFlagNames(message), {
        ...fields,
        ...(typeof error === 'string' && { error: withFlagNames(error) }),
        ...(typeof reason === 'string' && { reason: withFlagNames(reason) }),
      });
    };
  const { level } = logger;
  return {
    ...(level !== undefined && { level }),
    debug: at('debug'),
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
  };
}

/** What messages advise, and only a program can do. */
const CODE_ONLY =
  /\b(?:max(?:BufferedBytes|Members|Connections\w*|Calls|ServerCalls)|serverName|connectTimeoutMs|expel\(\))/u;

const FLAGS: Readonly<Record<string, string>> = {
  waitForWorkerMs: '--wait',
  maxWaitingCalls: '--max-waiting',
  graceMs: '--grace',
  timeoutMs: '--timeout',
  stallMs: '--stall',
  idempotentPaths: '--idempotent',
  maxBodyBytes: '--max-body',
  maxMessageBytes: '--max-body',
  nodeId: '--node-id',
  advertiseAddress: '--advertise',
  clusterName: '--cluster',
  joinToken: 'RPCNET_JOIN_TOKEN',
  apiKeys: '--api-keys-file',
  apiKey: '--api-key-file',
  serverApiKey: '--server-api-key-file',
};

/** Options that are ordinary words too, and are replaced only where an error is about them. */
const WORD_FLAGS: Readonly<Record<string, string>> = {
  http: '--http',
  identity: '--certs',
  servers: '--server',
  cors: '--cors',
  listen: '--listen',
  admin: '--admin',
  seeds: '--seed',
  models: '--model',
  paths: '--path',
  health: '--health',
  capacity: '--capacity',
  tags: '--tag',
};
