import { writeFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { VERSION } from '../../base/util/version.ts';
import { reportMethod, settingsMethod, viewMethod } from '../../cluster/admin/admin-protocol.ts';
import type { MethodDescriptor } from '../../codecs/layout/method.ts';
import { problemsIn } from '../operator/cluster-text.ts';
import {
  activeNodeIds,
  askEach,
  type ClusterFlags,
  expectNodes,
  operatorCommand,
} from '../operator/operator-command.ts';
import { jsonText, lineText } from '../terminal/screen.ts';
import { cannotWrite } from './certs.ts';
import { checkNode } from './cluster.ts';

interface DebugFlags extends ClusterFlags {
  readonly out: string;
}

/** `rpcnet debug`: writes the state of all nodes to one file for a bug report. */
export function debugCommand(): Command {
  return operatorCommand<DebugFlags>(
    'debug',
    { json: '{"file","nodes","problems":["…"]}' },
    async ({ client, options, flags, args }) => {
      expectNodes(args, 0);
      const askNode = <T>(method: MethodDescriptor<string, T>, nodeId: string): Promise<unknown> =>
        client.unary(method, nodeId, options).catch((error: unknown) => ({ error: RpcError.from(error).message }));
      const nodeIds = activeNodeIds(await client.unary(viewMethod, '', options));
      // A node without metrics starts counting calls only when it is asked for a report. So request
      // a first report, wait, and keep the second one.
      await askEach(nodeIds, (nodeId) => askNode(reportMethod, nodeId));
      await sleep(SAMPLE_INTERVAL_MS);
      const nodes = await askEach(nodeIds, async (nodeId) => {
        const checkedNode = await checkNode(client, nodeId, options);
        if (checkedNode.status === undefined) return checkedNode;
        return {
          ...checkedNode,
          settings: await askNode(settingsMethod, nodeId),
          report: await askNode(reportMethod, nodeId),
        };
      });
      const problems = problemsIn(nodes, Date.now());
      const reportJson = jsonText({ date: new Date(), version: VERSION, problems, nodes }, 'indented');
      await writeFile(flags.out, `${reportJson}\n`).catch((cause) =>
        Promise.reject(cannotWrite(flags.out, cause, 'choose another --out')),
      );
      if (flags.json) return console.log(jsonText({ file: flags.out, nodes: nodes.length, problems }));
      for (const problem of problems) console.log(lineText(problem));
      console.log(`wrote ${flags.out}: it has names, addresses and tags, but no keys, tokens or messages`);
    },
  )
    .description('Write the views, events, counters, settings and versions of all nodes to one file, for a bug report.')
    .option('--out <file>', 'where to write it', 'rpcnet-debug.json');
}

const SAMPLE_INTERVAL_MS = 1_000;
