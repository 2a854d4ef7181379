import { mkdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { invalidSecret } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { hasKeyText } from '../../base/errors/secrets.ts';
import { ANY_NODE } from '../../base/util/node-names.ts';
import {
  authorityOf,
  createDevelopmentAuthority,
  type DevelopmentAuthority,
  type DevelopmentCertificateOptions,
} from '../../transports/certs/development-certificates.ts';
import { certificateFileName } from '../../transports/certs/load-identity.ts';

/**
 * `rpcnet certs`: writes a certificate authority for development, and certificates that it signed.
 */
export function certsCommand(): Command {
  return new Command('certs')
    .description(
      'Create certificates for development: a certificate authority, and a certificate for all nodes that it signed.',
    )
    .option('--out <folder>', 'where to write the files', 'certs')
    .option(
      '--node <id...>',
      'make a certificate for each of these nodes instead, with the authority in the folder if there is one; "*" is for operators',
    )
    .option('--client <name...>', 'the same for clients, which cannot take part in the cluster')
    .option(
      '--ca <folder>',
      'for production: keep the authority in this folder, and write only its certificate to --out; it is created if the folder has none',
    )
    .option('--host <name...>', 'host names and IP addresses besides localhost, 127.0.0.1 and ::1')
    .option('--days <number>', 'how long they are valid', parseDays, 365)
    .option('--force', 'overwrite existing files')
    .option('--json', 'print JSON: {"files":["…"]}')
    .action(runCerts);
}

interface CertsOptions {
  readonly out: string;
  readonly ca?: string;
  readonly node?: readonly string[];
  readonly client?: readonly string[];
  readonly host?: readonly string[];
  readonly days?: number;
  readonly force?: boolean;
  readonly json?: true;
}

async function runCerts(options: CertsOptions): Promise<void> {
  const { out, node, client } = options;
  const files = await writeCertificates(options);
  if (options.json) return console.log(JSON.stringify({ files }));
  for (const path of files) console.log(`wrote ${path}`);
  if (node !== undefined || client !== undefined) return;
  console.log(
    `Next: give ${join(out, 'test_cert.pem')} and ${join(out, 'test_key.pem')} to servers and ${join(out, 'ca_cert.pem')} to clients as ca. In a cluster, workers and callers need all three files.`,
  );
}

/**
 * Creates the certificates and keys, and returns the paths of the written files.
 * @throws RpcError `ALREADY_EXISTS` if a file exists and `force` is not set, or
 * `FAILED_PRECONDITION` if a file cannot be written
 */
export async function writeCertificates(options: CertsOptions): Promise<readonly string[]> {
  const { out, days = 365, force = false } = options;
  if (hasKeyText(out)) throw invalidSecret('--out', 'the path of a folder, not the text of a key or certificate');
  const certificatesToIssue = wantedCertificates({ ...options, days });
  const isShared = options.node === undefined && options.client === undefined;
  if (isShared && options.ca !== undefined)
    throw new RpcError('INVALID_ARGUMENT', '--ca needs --node or --client, to name the holder of the certificate');
  const { ca: caFolder = out } = options;
  const folderOf = (name: string): string => (name === 'ca' ? caFolder : out);
  const existingAuthority = isShared ? undefined : await readAuthority(caFolder);
  const files = [...(existingAuthority ? [] : ['ca']), ...certificatesToIssue.keys()].flatMap((name) => [
    join(folderOf(name), `${name}_cert.pem`),
    join(folderOf(name), `${name}_key.pem`),
  ]);
  const caCopy = caFolder === out ? undefined : join(out, 'ca_cert.pem');
  // A renewal keeps the file, which has two authorities while one replaces the other.
  const copiesCa = caCopy !== undefined && !(await pathExists(caCopy));
  if (!force) await refuseExisting(files, 'add --force to overwrite, or choose another --out');
  const authority =
    existingAuthority ?? (await createDevelopmentAuthority({ days: caCopy ? Math.max(days, CA_DAYS) : days }));
  if (caCopy !== undefined && !copiesCa && !(await readFile(caCopy, 'latin1')).includes(authority.cert.trim()))
    throw new RpcError(
      'FAILED_PRECONDITION',
      `${caCopy} lacks the authority of ${caFolder}; add it, or choose another --out`,
    );
  const newCertificates = new Map(existingAuthority ? [] : [['ca', authority]]);
  for (const [name, certificate] of certificatesToIssue)
    newCertificates.set(name, { ...authority, ...(await authority.issue(certificate)) });
  try {
    await mkdir(out, { recursive: true });
    await mkdir(caFolder, { recursive: true, mode: 0o700 });
    for (const [name, { cert, key }] of newCertificates) {
      await writeFile(join(folderOf(name), `${name}_cert.pem`), cert);
      await writeKey(join(folderOf(name), `${name}_key.pem`), key);
    }
    if (copiesCa) await writeFile(caCopy, authority.cert);
  } catch (cause) {
    throw cannotWrite(out, cause, 'choose another --out');
  }
  return copiesCa ? [...files, caCopy] : files;
}

/**
 * Returns the certificates to issue, keyed by the prefix of their file names. Without `--node` and
 * `--client`, that is the single certificate `test`, which the examples and the tutorial use.
 */
function wantedCertificates({
  node = [],
  client = [],
  host: hosts = [],
  days,
}: CertsOptions & { readonly days: number }): Map<string, DevelopmentCertificateOptions> {
  if (node.length + client.length === 0) return new Map([['test', { nodeId: ANY_NODE, hosts, days }]]);
  const fileNames = ['ca', ...[...new Set(node), ...new Set(client)].map(fileName)];
  // Compare the names case-insensitively, because some file systems ignore case.
  const duplicateName = fileNames.find(
    (name, at) => fileNames.findIndex((other) => other.toLowerCase() === name.toLowerCase()) < at,
  );
  if (duplicateName !== undefined)
    throw new RpcError(
      'INVALID_ARGUMENT',
      `two certificates would be written to ${duplicateName}_cert.pem; choose another name for one of them`,
    );
  return new Map<string, DevelopmentCertificateOptions>([
    ...node.map((nodeId) => [fileName(nodeId), { nodeId, hosts, days }] as const),
    ...client.map((commonName) => [fileName(commonName), { commonName, isClient: true, days }] as const),
  ]);
}

/**
 * Returns the prefix of a certificate's file names. The certificate for the wildcard node `*` is
 * meant for operators, and is named accordingly.
 */
function fileName(name: string): string {
  return name === ANY_NODE ? 'operator' : certificateFileName(name);
}

/**
 * Reads the certificate authority that an earlier run wrote to the folder, if there is one.
 * @throws RpcError `FAILED_PRECONDITION` if the authority's key is missing
 */
async function readAuthority(out: string): Promise<DevelopmentAuthority | undefined> {
  const [certPath, key] = ['ca_cert.pem', 'ca_key.pem'].map((name) => join(out, name)) as [string, string];
  if (!(await pathExists(certPath))) return undefined;
  if (!(await pathExists(key)))
    throw new RpcError(
      'FAILED_PRECONDITION',
      `${key} is missing, so ${certPath} cannot sign; put it back, or choose another --out for a new authority`,
    );
  return authorityOf({ cert: await readFile(certPath, 'latin1'), key: await readFile(key, 'latin1') });
}

/**
 * Throws if any of the paths exists. `advice` is appended to the error message to tell the user
 * what to do.
 * @throws RpcError `ALREADY_EXISTS`
 */
export async function refuseExisting(paths: readonly string[], advice: string): Promise<void> {
  const pathsIfExisting = await Promise.all(paths.map(async (path) => ((await pathExists(path)) ? path : undefined)));
  const existingPaths = pathsIfExisting.filter((path) => path !== undefined);
  if (existingPaths.length === 0) return;
  throw new RpcError(
    'ALREADY_EXISTS',
    `${existingPaths.join(', ')} exist${existingPaths.length === 1 ? 's' : ''}; ${advice}`,
  );
}

/** The error for a folder in which files cannot be written. */
export function cannotWrite(folder: string, cause: unknown, advice: string): RpcError {
  const causeMessage = cause instanceof Error ? cause.message : String(cause);
  return new RpcError('FAILED_PRECONDITION', `cannot write to ${folder}: ${causeMessage}; ${advice}`, { cause });
}

async function pathExists(path: string): Promise<boolean> {
  try {
    await stat(path);
    return true;
  } catch (error) {
    // The folder itself may be missing, too.
    if (error instanceof Error && 'code' in error && (error.code === 'ENOENT' || error.code === 'ENOTDIR'))
      return false;
    throw error;
  }
}

/**
 * Writes a private key that only its owner can read. An existing file is removed first, because
 * overwriting it would keep its old permissions.
 */
async function writeKey(path: string, key: string): Promise<void> {
  await rm(path, { force: true });
  await writeFile(path, key, { mode: 0o600, flag: 'wx' });
}

function parseDays(text: string): number {
  const days = Number(text);
  if (Number.isInteger(days) && days >= 1 && days <= MAX_VALIDITY_DAYS) return days;
  throw new InvalidArgumentError(`Expected a whole number of days from 1 to ${MAX_VALIDITY_DAYS}.`);
}

const CA_DAYS = 3_650;
const MAX_VALIDITY_DAYS = 36_500;
