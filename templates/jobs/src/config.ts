// The settings of this service. The README describes each variable.
const { env } = process;

export const redisUrl = readRedisUrl();
export const redisPrefix = env.REDIS_PREFIX || 'compression';
/** Gateways and workers must share this folder. */
export const dataFolder = env.DATA_FOLDER || '.data';
export const quotaBytes = readNumber('QUOTA_MIB', 1024) * 2 ** 20;
export const slowMs = readNumber('SLOW_MS', 0);
export const maxFileBytes = 100 * 2 ** 20;
/** How many waiting and running jobs a user may have. */
export const maxOpenJobs = 100;
/** How long a job and its result are kept after the job has ended. */
export const keepMs = 24 * 3_600_000;

/** Returns a key for HS256. There is no default, so a gateway without its secret does not start. */
export function readSecret(name: string): Uint8Array {
  const secret = Buffer.from(readText(name));
  if (secret.length < 32) throw new Error(`Expected ${name} to have at least 32 bytes. Create one with: openssl rand -hex 32`);
  return secret;
}

/** The error never quotes the URL, because in a malformed URL any part can belong to the password. */
function readRedisUrl(): string {
  const text = readText('REDIS_URL');
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url && isRedisUrl(url)) return url.href;
  throw new Error(
    'Expected REDIS_URL to have the form redis://USER:PASSWORD@HOST:PORT/DATABASE, where only the host is required. ' +
      'Encode the password with encodeURIComponent if it has a character such as / ? # or %.',
  );
}

function isRedisUrl({ protocol, username, password, hostname, pathname, search, hash }: URL): boolean {
  try {
    decodeURIComponent(`${username}:${password}`);
  } catch {
    return false;
  }
  // After a / ? or # in the password, the rest of it and the @ end up in the path, the query or the fragment.
  const hasSpilled = !/^\/?\d*$/.test(pathname) || search.includes('@') || hash !== '';
  return /^rediss?:$/.test(protocol) && hostname !== '' && !hasSpilled;
}

function readText(name: string): string {
  const text = env[name];
  if (!text) throw new Error(`Set the environment variable ${name}. For development, run: npm run dev`);
  return text;
}

function readNumber(name: string, fallback: number): number {
  const value = Number(env[name] || fallback);
  if (!Number.isFinite(value) || value < 0) throw new Error(`Expected ${name} to be a number of at least 0, got ${env[name]}`);
  return value;
}
