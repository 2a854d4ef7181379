import assert from 'node:assert/strict';
import { generatorProject } from '../support/generator-project.ts';
import { loadTool, shell } from './shell.ts';

/** Returns the `spec` of each Kubernetes resource of a kind, by its name. */
export function specsOf<Spec>(yaml: string, kind: string): ReadonlyMap<string, Spec> {
  type Document = { toJS(): { kind: string; metadata: { name: string }; spec: Spec } };
  const documents = loadTool<{ parseAllDocuments(text: string): Document[] }>('yaml').parseAllDocuments(yaml);
  const resources = documents.map((document) => document.toJS()).filter((resource) => resource.kind === kind);
  return new Map(resources.map(({ metadata, spec }) => [metadata.name, spec]));
}

/** Does cert-manager's work for the `Certificate` resources with OpenSSL. Returns a folder that has a folder for each secret. */
export function issueSecrets(yaml: string): string {
  const folder = generatorProject({ 'empty.cnf': '' });
  const issuers = specsOf<{ readonly ca?: { readonly secretName: string } }>(yaml, 'Issuer');
  for (const { secretName, issuerRef, privateKey, ...contents } of specsOf<Certificate>(yaml, 'Certificate').values()) {
    const { ca } = issuers.get(issuerRef.name) ?? assert.fail(`there is no issuer ${issuerRef.name}`);
    const signer = ca ? `-CA ../${ca.secretName}/tls.crt -CAkey ../${ca.secretName}/tls.key` : '';
    const steps = [
      `mkdir ${secretName} && cd ${secretName}`,
      `openssl ${NEW_KEY[privateKey?.algorithm ?? 'RSA']} > tls.key`,
      `openssl req -config ../empty.cnf -x509 -key tls.key -out tls.crt ${signer} ${toFlags(contents)}`,
      `cp ../${ca?.secretName ?? secretName}/tls.crt ca.crt`,
      // The default mode of a secret's volume.
      'chmod 644 *',
    ];
    shell(steps.join(' && '), folder);
  }
  return folder;
}

interface Certificate extends Contents {
  readonly secretName: string;
  readonly issuerRef: { readonly name: string };
  readonly privateKey?: { readonly algorithm?: keyof typeof NEW_KEY };
}

interface Contents {
  readonly commonName?: string;
  readonly dnsNames?: readonly string[];
  readonly uris?: readonly string[];
  readonly usages?: readonly string[];
  readonly duration?: string;
  readonly isCA?: boolean;
}

function toFlags(contents: Contents): string {
  const {
    commonName,
    dnsNames = [],
    uris = [],
    usages = DEFAULT_USAGES,
    duration = '2160h',
    isCA = false,
    ...unknown
  } = contents;
  assert.deepEqual(unknown, {});
  const used = usages.map((usage) => usage.replace(/ (.)/, (_, letter: string) => letter.toUpperCase()));
  const extensions = {
    basicConstraints: ['critical', `CA:${isCA}`],
    keyUsage: ['critical', ...used.filter((usage) => !usage.endsWith('Auth')), ...(isCA ? ['keyCertSign'] : [])],
    extendedKeyUsage: used.filter((usage) => usage.endsWith('Auth')),
    subjectAltName: [
      ...(commonName ? [] : ['critical']),
      ...dnsNames.map((name) => `DNS:${name}`),
      ...uris.map((uri) => `URI:${uri}`),
    ],
  };
  const added = Object.entries(extensions).flatMap(([name, values]) =>
    values.length > 0 ? `-addext '${name}=${values}'` : [],
  );
  return `-subj /${commonName ? `CN=${commonName}` : ''} -days ${Number.parseInt(duration, 10) / 24} ${added.join(' ')}`;
}

const DEFAULT_USAGES = ['digital signature', 'key encipherment'];

/** In cert-manager's default sizes and encodings, which are not PKCS #8. */
const NEW_KEY = { RSA: 'genrsa -traditional 2048', ECDSA: 'ecparam -name prime256v1 -genkey -noout' };
