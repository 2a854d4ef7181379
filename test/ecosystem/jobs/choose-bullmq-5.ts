// Imported before installed.ts, which reads this variable when it is loaded.
import { TOOLS } from '../shell.ts';

process.env.RPCNET_BULLMQ = TOOLS;
