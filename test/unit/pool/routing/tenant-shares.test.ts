import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { TenantShares } from '../../../../src/pool/routing/tenant-shares.ts';

describe('the shares of tenants without a call', () => {
  it("keep a tenant's lead while many others come and go, and are limited in number", () => {
    const shares = new TenantShares();
    const [ahead, waiting] = [shares.of('ahead'), shares.of('waiting')];
    waiting.count(0, 1);
    ahead.begin(0);
    ahead.end(1_000, 0, false);
    const visitors = Array.from({ length: 1_000 }, (_, index) => {
      const share = shares.of(`visitor-${index}`);
      share.begin(1_000);
      share.end(1_000, 1_000, false);
      return share;
    });
    assert.equal(shares.of('ahead').leadMs(1_000), 500);
    assert.equal(shares.of('waiting'), waiting);
    assert.ok(visitors.filter((share) => shares.of(share.tenant) === share).length <= 256);
  });
});
