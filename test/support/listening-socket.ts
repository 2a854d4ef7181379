// Reads the state of a listening IPv4 socket from Linux's /proc.
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';

/** Returns the socket that listens on the port of `address`, or undefined if none does. */
export function findListeningSocket(address) {
  const port = Number(address.split(':').at(-1));
  const row = readFileSync('/proc/net/tcp', 'latin1')
    .split('\n')
    .map((line) => line.trim().split(/\s+/))
    .find(([, local = '', , state]) => state === LISTEN && Number.parseInt(local.split(':')[1], 16) === port);
  return row && { name: `socket:[${row[9]}]`, queuedClients: Number.parseInt(row[4].split(':')[1], 16) };
}

/** Counts the file descriptors of a process that refer to the socket listening at `address`. */
export function countDescriptors(address, pid = process.pid) {
  const name = findListeningSocket(address)?.name;
  return readdirSync(`/proc/${pid}/fd`).filter((fd) => readTarget(`/proc/${pid}/fd/${fd}`) === name).length;
}

function readTarget(path) {
  try {
    return readlinkSync(path);
  } catch {
    // The descriptor has been closed since the folder was listed.
    return '';
  }
}

const LISTEN = '0A';
