// A node of the built package, whose page a browser can load: node dashboard-node.mjs OPTIONS. It
// prints the addresses of its server and of its dashboard.
import { joinCluster } from 'rpcnet/cluster';

const { token, ...options } = JSON.parse(process.argv[2]);
// The process ends with the test's own.
process.stdin.on('end', () => process.exit(1)).resume();

const { server } = await joinCluster(options);
const admin = await server.enableAdmin({ address: '127.0.0.1:0', token });
console.log(JSON.stringify({ address: server.address, admin: admin.address }));
