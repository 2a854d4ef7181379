import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readModelBody, withModel } from '../../../../src/gateways/models/dialects/model-body.ts';

describe('the model in a form', () => {
  it('is read and replaced behind a file that looks like a field', async () => {
    const form = new FormData();
    const file = 'Content-Disposition: form-data; name="model"\r\n\r\nwrong\r\n';
    form.set('file', new Blob([file]), 'model');
    form.set('empty', '');
    form.set('model', 'größe');
    form.set('stream', 'true');
    const request = new Response(form);
    const type = request.headers.get('content-type') as string;
    const bytes = Buffer.from(await request.arrayBuffer());
    assert.deepEqual(readModelBody(bytes, type, 1e6), { model: 'größe', stream: true });
    const changed = await new Response(withModel(bytes, type, 'own'), { headers: { 'content-type': type } }).formData();
    assert.deepEqual([changed.get('model'), await (changed.get('file') as Blob).text()], ['own', file]);
  });

  for (const [body, changed] of [
    ['model=a%2Fb&x=1', 'model=c%20d&x=1'],
    ['my_model=z&model=a/b', 'my_model=z&model=c%20d'],
    ['{"model":"a/b"}', '{"model":"c d"}'],
  ] as const)
    it(`is read and replaced in ${body}`, () => {
      const type = 'application/x-www-form-urlencoded';
      assert.equal(readModelBody(Buffer.from(body), type, 1e6).model, 'a/b');
      assert.equal(String(withModel(Buffer.from(body), type, 'c d')), changed);
    });
});
