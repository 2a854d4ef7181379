// The connection of examples/checkout to the Redis of its books.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { RedisServer } from '../jobs/redis-server.ts';
import { needs } from '../shell.ts';
import { EXAMPLE } from './shop.ts';

const WRITE = `import("./books.ts").then((books) => books.writeOnce("mails", "a", {})).catch(console.error).then(() => process.exit())`;

describe('the books of examples/checkout', needs('redis-server'), () => {
  for (const [what, password, error] of [
    ['a wrong password', 'wrong-secret', /WRONGPASS/],
    ['a malformed URL', 'wrong-secret/#', /Expected BOOKS_URL to be a URL/],
  ]) {
    it(`report ${what} without printing the password`, async (t) => {
      const redis = await RedisServer.start(['--requirepass', 'right']);
      t.after(() => redis.kill());
      const url = `redis://:${password}@127.0.0.1:${redis.port}`;
      const program = new RunningProgram(`BOOKS_URL='${url}' exec node --import tsx -e '${WRITE}'`, EXAMPLE);
      await program.ended;
      assert.match(program.printed, error);
      assert.doesNotMatch(program.printed, /secret/);
    });
  }
});
