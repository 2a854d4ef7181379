import { type JWTPayload, SignJWT } from 'jose';
import { readSecret } from './config.ts';

const url = process.env.WEBHOOK_URL;
const secret = url ? readSecret('WEBHOOK_SECRET') : undefined;

/** Posts an event as a JWT that is valid for five minutes. If this throws, onEnd runs again later. */
export async function callWebhook(event: JWTPayload): Promise<void> {
  if (!url || !secret) return;
  const body = await new SignJWT(event).setProtectedHeader({ alg: 'HS256' }).setAudience('webhook').setExpirationTime('5m').sign(secret);
  const headers = { 'content-type': 'application/jwt' };
  const response = await fetch(url, { method: 'POST', headers, body, redirect: 'error', signal: AbortSignal.timeout(10_000) });
  await response.body?.cancel();
  if (!response.ok) throw new Error(`The webhook responded with the status ${response.status}`);
}
