// Repeats the tests of failures and shutdowns with BullMQ 5 and ioredis 5, as bullmq-5.test.ts does.
// failover.test.ts is left out: after a failover, these versions sometimes keep a connection to a
// Sentinel open when they are closed, and the test's process then does not end.
import './choose-bullmq-5.ts';
import './shutdown.test.ts';
import './on-end.test.ts';
import './outages.test.ts';
import './ledger.test.ts';
