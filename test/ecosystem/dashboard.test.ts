// Prometheus' `rate` ignores the first value of a series, which can be a whole incident.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';
import { readDocument } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

/** The counters whose series a node exports before it has counted anything. */
const STARTS_AT_ZERO = /^rpcnet_(client_attempts|client_further_attempts|server_refused_calls)_total$/;
const LABELS = 'node="a",rpc_method="A.b",rpc_service="A",error_type="INTERNAL",reason="late"';

const { panels } = JSON.parse(readDocument('templates/shared/deploy/dashboard.json'));

describe('the dashboard', () => {
  for (const { title, targets } of panels)
    for (const { refId, expr } of targets)
      for (const counter of new Set<string>(expr.match(/(?<=rate\()\w+/g))) {
        const name = `query ${refId} of "${title}"`;
        const before = STARTS_AT_ZERO.test(counter) ? '0x9' : '_x10';

        it(`shows the first increase of ${counter} in ${name}`, needs('promtool'), () => {
          expectShown(expr, { counter, values: `${before} 60x5`, scrapes: '0x15' }, true);
        });

        it(`shows no old count of ${counter} after a failed scrape in ${name}`, needs('promtool'), () => {
          expectShown(expr, { counter, values: '60x5 stale _ _ _ 60x5', scrapes: '0x5 stale _ _ _ 0x5' }, false);
        });
      }

  it('shows a first increase as a rate per second', needs('promtool'), () => {
    const [{ expr }] = panels.find(({ title }) => title === 'Tokens a second').targets;
    expectShown(
      `(${expr}) == 0.5`,
      { counter: 'rpcnet_model_tokens_total', values: '_x10 60x5', scrapes: '0x15' },
      true,
    );
  });

  it('covers five minutes with each share and percentile, and says so', () => {
    for (const { title, fieldConfig, targets } of panels)
      for (const { expr } of targets) {
        if (fieldConfig.defaults.unit !== 'percentunit' && !expr.includes('histogram_quantile')) continue;
        assert.doesNotMatch(expr, /\$__rate_interval/, title);
        assert.match(title, /5 minutes/);
      }
  });

  it('has a check that fails for a plain rate', needs('promtool'), () => {
    const scene = { counter: 'some_total', values: '_x10 60x5', scrapes: '0x15' };
    assert.throws(() => expectShown('rate(some_total[2m])', scene, true));
  });
});

/** Checks whether a query is ever above 0. The values are a minute apart, in promtool's notation. */
function expectShown(query: string, { counter, values, scrapes }, isShown: boolean): void {
  const bounds = counter.endsWith('_bucket') ? [',le="1"', ',le="+Inf"'] : [''];
  const input = [
    ...bounds.map((bound) => ({ series: `${counter}{${LABELS}${bound}}`, values })),
    { series: 'rpcnet_client_waiting_calls{node="a"}', values: scrapes },
  ];
  const expr = query.replaceAll('$__rate_interval_ms', '120000').replaceAll('$__rate_interval', '2m');
  const check = {
    expr: `count(count_over_time(((${expr}) > 0)[15m:1m])) or vector(0)`,
    eval_time: '15m',
    exp_samples: [{ labels: '{}', value: Number(isShown) }],
  };
  const file = JSON.stringify({ tests: [{ interval: '1m', input_series: input, promql_expr_test: [check] }] });
  shell('promtool test rules cases.yml', generatorProject({ 'cases.yml': file }));
}
