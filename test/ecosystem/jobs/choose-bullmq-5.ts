// Imported before the tests, which read these variables when they are loaded.
import { TOOLS } from '../shell.ts';

process.env.RPCNET_BULLMQ = TOOLS;
// The ledger takes the most time, and runs in full with BullMQ 6.
process.env.RPCNET_LEDGER_JOBS ??= '1000';
