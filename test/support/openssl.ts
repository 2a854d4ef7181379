import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** For `describe`: skips it where there is no `openssl`. */
export const WITH_OPENSSL: { readonly skip: string | false } = {
  skip:
    !/^OpenSSL [3-9]/.test(String(spawnSync('openssl', ['version']).stdout)) &&
    'needs OpenSSL 3 or newer, not the LibreSSL of macOS',
};

export interface OpenSslPair {
  readonly cert: string;
  readonly key: string;
}

/** Makes certificates as users do, in a temporary folder. */
export class OpenSslFolder {
  readonly path: string = mkdtempSync(join(tmpdir(), 'rpcnet-openssl-'));

  run(command: string): void {
    execFileSync('openssl', command.split(' ').filter(Boolean), { cwd: this.path, stdio: 'pipe' });
  }

  read(name: string): Buffer {
    return readFileSync(join(this.path, name));
  }

  selfSign(name: string, options = ''): OpenSslPair {
    this.run(
      `req -x509 ${P256} -nodes -keyout ${name}_key.pem -out ${name}_cert.pem -days 30 -subj /CN=localhost ${options}`,
    );
    return this.pair(name);
  }

  /** Signs with the pair `ca`. */
  issue(name: string, extensions: string, newKey: string = P256): OpenSslPair {
    this.run(`req -new ${newKey} -nodes -keyout ${name}_key.pem -out request.pem -subj /CN=localhost/O=${name}`);
    writeFileSync(join(this.path, 'extensions'), extensions);
    this.run(
      `x509 -req -in request.pem -CA ca_cert.pem -CAkey ca_key.pem -CAcreateserial -out ${name}_cert.pem ${extensions && '-extfile extensions'}`,
    );
    return this.pair(name);
  }

  pair(name: string): OpenSslPair {
    return { cert: String(this.read(`${name}_cert.pem`)), key: String(this.read(`${name}_key.pem`)) };
  }

  remove(): void {
    rmSync(this.path, { recursive: true });
  }
}

const P256 = '-newkey ec -pkeyopt ec_paramgen_curve:prime256v1';
