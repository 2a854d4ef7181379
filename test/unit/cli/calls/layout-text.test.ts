import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { methodText, signatureText } from '../../../../src/cli/calls/layout-text.ts';
import type { MethodKind, MethodLayout } from '../../../../src/codecs/layout/method.ts';

describe('a method as text', () => {
  const signature = (layout: Partial<MethodLayout> | undefined, kind: MethodKind = 'unary'): string =>
    signatureText('A.b', kind, methodText(layout && { request: '{}', shapes: [], ...layout }));

  it('names fields and types as a definition does', () => {
    const request =
      '{at:date,note?:nullable(string),-gone?:bytes,tags:list(choice(string,int32)),pair:tuple(string,optional(number))}';
    assert.equal(
      signature({ request, response: 'map(string,set(bytes))' }),
      'A.b({ at: Date, note?: string | null, tags: (string | int32)[], pair: [string, number?] }): Map<string, Set<Uint8Array>>',
    );
  });

  it('spells out the objects that a layout refers to, but a type within itself only once', () => {
    assert.equal(
      signature({ response: '#0', shapes: ['{value:string,next?:#0}'] }),
      'A.b(): { value: string, next?: … }',
    );
  });

  it('stays short, even if each object has the next one twice', () => {
    const shapes = Array.from({ length: 40 }, (_, index) => `{a:#${index + 1},b:#${index + 1}}`);
    assert.ok(signature({ response: '#0', shapes: [...shapes, 'string'] }).length < 100_000);
  });

  it('stays short, even if a long type is referred to many times', () => {
    assert.ok(signature({ response: `tuple(${'#0,'.repeat(500)}#0)`, shapes: ['x'.repeat(10_000)] }).length < 200_000);
  });

  it('shows streams and variants', () => {
    assert.equal(
      signature({ request: '{n:number}', response: '<kind:"a"{x:number}|"b"{}>' }, 'bidirectional'),
      'A.b(Stream<{ n: number }>): Stream<{ kind: "a", x: number } | { kind: "b" }>',
    );
  });

  it('takes and returns bytes without a layout', () =>
    assert.equal(signature(undefined), 'A.b(Uint8Array): Uint8Array'));
});
