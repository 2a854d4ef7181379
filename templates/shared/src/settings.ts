import type { AllowUndefined, JoinOptions } from 'rpcnet/cluster';
import { authorize, chooseNodeId, ownAddress } from './deployment.ts';

const { env } = process;

/** The addresses through which a node joins the cluster. SEED separates several with commas. */
const seeds = (env.SEED ?? '127.0.0.1:4001').split(',').map((address) => address.trim());

/** The memory for buffered messages. The default follows the container's memory limit. */
export const maxBufferedBytes = env.MAX_BUFFERED_MIB ? Number(env.MAX_BUFFERED_MIB) * 2 ** 20 : undefined;

/** How a node joins the cluster. The program's first argument is the node's id. */
export const settings = {
  nodeId: chooseNodeId(process.argv[2]),
  clusterName: env.CLUSTER_NAME || undefined,
  seeds,
  listen: ownAddress(env.LISTEN),
  advertiseAddress: env.ADVERTISE || undefined,
  authorize,
  server: { tuning: { maxBufferedBytes } },
} satisfies AllowUndefined<JoinOptions>;

/** The gateway is the first seed, so it listens at that address unless LISTEN is set. */
export const gatewaySettings = { ...settings, listen: settings.listen ?? ownAddress(seeds[0]) };

/** Where the gateway accepts HTTP requests. */
const httpHost = env.HTTP_HOST || '127.0.0.1';
export const httpAddress = `${httpHost.includes(':') ? `[${httpHost}]` : httpHost}:${env.PORT ?? 8080}`;
