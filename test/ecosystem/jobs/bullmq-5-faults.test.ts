// Repeats the tests of failures and shutdowns with BullMQ 5 and ioredis 5, as bullmq-5.test.ts does.
import './choose-bullmq-5.ts';
import './shutdown.test.ts';
import './on-end.test.ts';
import './outages.test.ts';
import './ledger.test.ts';
import './failover.test.ts';
import './slow-redis.test.ts';
