// `npm run dev`: runs dev.js with a Redis and a login, which keep running while dev.js restarts the cluster.
import { startDevLogin } from './dev-login.js';
import { provideRedis } from './redis.js';

if (process.env.NODE_ENV === 'production') {
  console.error('"npm run dev" lets anyone log in, so it does not run with NODE_ENV=production. Use "npm start".');
  process.exit(1);
}
const redis = await provideRedis('.data/redis');
await startDevLogin();
// This import resolves when dev.js has stopped the cluster.
await import('./dev.js');
await redis.stop();
process.exit();
