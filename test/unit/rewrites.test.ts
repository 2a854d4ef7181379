import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import rewrites from '../../scripts/rewrites.cjs';

const { rewrite } = rewrites;

describe('rewriting built code', () => {
  it('applies several rewrites to the same statement', () => {
    assert.equal(
      rewrite('var A = class _A { m() { this.f = () => _A; } };', [
        rewrites.keepClosuresYoung,
        rewrites.restoreClassNames,
      ]),
      'var A = class A { m() { this.f = (0, () => A); } };',
    );
  });

  it('refuses edits that overlap', () => {
    const replaceName = () => [{ start: 0, end: 4, text: 'other' }];
    assert.throws(() => rewrite('name;', [replaceName, replaceName]), /do not overlap/);
  });
});

describe('keepClosuresYoung', () => {
  const rewritten = (code: string) => rewrite(code, [rewrites.keepClosuresYoung]);

  it('hides each arrow function that is assigned to a property', () => {
    assert.equal(rewritten('a.f = () => b.g = () => 1;'), 'a.f = (0, () => b.g = (0, () => 1));');
  });

  it('leaves variables and strings alone', () => {
    const code = 'f = () => 1; log("a.f = () => 1");';
    assert.equal(rewritten(code), code);
  });
});

describe('restoreClassNames', () => {
  const rewritten = (code: string) => rewrite(code, [rewrites.restoreClassNames]);

  it('renames a class and its references to itself', () => {
    assert.equal(
      rewritten('var Client = class _Client extends Base { static create() { return new _Client(_Client.x); } };'),
      'var Client = class Client extends Base { static create() { return new Client(Client.x); } };',
    );
  });

  it('leaves strings, comments and properties of the same spelling alone', () => {
    const body =
      '{ _Client() { const { _Client: a } = this._Client; return { _Client: ["_Client", `_Client`] }; } /* _Client */ };';
    assert.equal(rewritten(`var Client = class _Client ${body}`), `var Client = class Client ${body}`);
  });

  it('keeps the key of a shorthand property', () => {
    assert.equal(rewritten('var A = class _A { a = { _A }; };'), 'var A = class A { a = { _A: A }; };');
  });

  it('leaves a class alone whose name is not that of its variable', () => {
    const code = 'var A = class _B { a = _B; };';
    assert.equal(rewritten(code), code);
  });

  it('can keep the columns for a source map', () => {
    assert.equal(
      rewrite('A = class _A { a = _A; };', [(file) => rewrites.restoreClassNames(file, { keepsColumns: true })]),
      'A = class  A { a =  A; };',
    );
  });
});

describe('declareConstants', () => {
  const rewritten = (code: string) => rewrite(code, [rewrites.declareConstants]);

  it('declares top-level names with a capital as constants', () => {
    assert.equal(rewritten('var LIMIT = 1;\nvar Client = class {};'), 'const LIMIT = 1;\nconst Client = class {};');
  });

  it('leaves other variables and strings alone', () => {
    const code = 'var count = 0;\nvar Later;\nvar A = 1, b = 2;\nlog(`\nvar LIMIT = 1;`);';
    assert.equal(rewritten(code), code);
  });
});

describe('requireBuiltins', () => {
  const rewritten = (code: string) => rewrite(code, [rewrites.requireBuiltins]);

  it('requires built-in modules, after one prelude', () => {
    assert.deepEqual(
      rewritten('import fs from "node:fs";\nimport { join, sep as sep2 } from "node:path";').split(/;\s/),
      [
        'import NodeModule from "node:module"',
        'const requireBuiltin = NodeModule.createRequire(process.execPath)',
        'const fs = requireBuiltin("node:fs")',
        'const { join, sep: sep2 } = requireBuiltin("node:path");',
      ],
    );
  });

  it('leaves other imports and strings alone', () => {
    const code = 'import { a } from "a";\nimport * as os from "node:os";\nlog(`\nimport fs from "node:fs";\n`);';
    assert.equal(rewritten(code), code);
  });
});

describe('dropSourceMapLink', () => {
  it('removes the comment, and keeps a string that looks like it', () => {
    const code = 'log(`\n//# sourceMappingURL=a.map\n`);';
    assert.equal(rewrite(`${code}\n//# sourceMappingURL=b.map\n`, [rewrites.dropSourceMapLink]), `${code}\n`);
  });
});

describe('redirectRequires', () => {
  it('redirects only calls that require the chosen module', () => {
    const pathOf = (specifier: string) => (specifier === 'a' ? '/other' : undefined);
    assert.equal(
      rewrite(`require("a"); require("b"); log('require("a")');`, [(file) => rewrites.redirectRequires(file, pathOf)]),
      `require("/other"); require("b"); log('require("a")');`,
    );
  });
});

describe('prependToFunction', () => {
  const change = { name: 'f', parameter: 'seed', statement: 'seed++;' };
  const rewritten = (code: string) => rewrite(code, [(file) => rewrites.prependToFunction(file, change)]);

  it('inserts the statement without adding a line', () => {
    assert.equal(rewritten('function f(seed) {\n  g();\n}'), 'function f(seed) { seed++;\n  g();\n}');
  });

  it('fails if the function or its parameter is missing', () => {
    assert.throws(() => rewritten('log("function f(seed) {");'), /Expected a function f\(seed\)/);
    assert.throws(() => rewritten('function f(other) {}'), /Expected a function f\(seed\)/);
  });
});
