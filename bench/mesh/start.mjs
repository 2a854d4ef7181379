// npm run bench -- mesh: installs the peer, compiles what it needs of the benchmark together with the library, runs it.
import { fileURLToPath } from 'node:url';
import { compile, installPeers } from '../shared/steps.mjs';

installPeers();
await compile(fileURLToPath(new URL('.', import.meta.url)));
// In this process, so that a signal to it ends the meshes too.
await import('../dist/bench/mesh/run.js');
