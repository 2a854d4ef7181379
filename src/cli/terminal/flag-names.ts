// The library's error and log messages refer to options by their names in the API. A user of
// `rpcnet gateway` or `rpcnet expose` sets flags instead, so this file rewrites the messages.
import type { LogFields, Logger } from '../../base/interfaces/environment.ts';

/** Replaces each option name in a message with the corresponding command-line flag. */
export function withFlagNames(message: string): string {
  const [optionWithoutFlag] = OPTIONS_WITHOUT_FLAG.exec(message) ?? [];
  return message
    .replace(/ \(gossipAddress [^)]*\)/u, '')
    .replace(/\btransport: '(\w+)'/gu, '--transport $1')
    .replace(/\b[a-z]+(?:[A-Z][a-z]+)+\b/gu, (name) => FLAGS_BY_OPTION[name] ?? name)
    .replace(/\b[Tt]he option (\w+)/gu, (whole, name: string) => ONE_WORD_OPTION_FLAGS[name] ?? whole)
    .concat(
      optionWithoutFlag ? ` (${optionWithoutFlag} has no flag: use startGateway or exposeServer of rpcnet/models)` : '',
    )
    .replace(/^Expected (\w+)(?= to be |\[)/u, (whole, name: string) =>
      ONE_WORD_OPTION_FLAGS[name] ? `Expected ${ONE_WORD_OPTION_FLAGS[name]}` : whole,
    );
}

/**
 * Wraps a logger to replace option names with flags in each message and in the fields `error` and
 * `reason`.
 */
export function loggerWithFlagNames(logger: Logger): Logger {
  const logAt =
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
    debug: logAt('debug'),
    info: logAt('info'),
    warn: logAt('warn'),
    error: logAt('error'),
  };
}

/** Matches the options and methods that messages recommend but that have no command-line flag. */
const OPTIONS_WITHOUT_FLAG =
  /\b(?:max(?:BufferedBytes|Members|Connections\w*|Calls|ServerCalls)|connectTimeoutMs|expel\(\))/u;

const FLAGS_BY_OPTION: Readonly<Record<string, string>> = {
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
  serverName: '--server-name',
  joinToken: 'RPCNET_JOIN_TOKEN',
  apiKeys: '--api-keys-file',
  sharedCache: '--shared-cache',
  apiKey: '--api-key-file',
  serverApiKey: '--server-api-key-file',
};

/**
 * Options whose names are also ordinary words. Such a name is replaced only in phrases that clearly
 * refer to the option, such as "the option http".
 */
const ONE_WORD_OPTION_FLAGS: Readonly<Record<string, string>> = {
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
