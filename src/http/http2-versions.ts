/** Whether malformed frames can crash the HTTP/2 server of this version of Node.js (nodejs/node#64113 and #64850). 24.24 and 26.15 withstood a fuzzer. */
export function hasFragileHttp2(version: string): boolean {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  return major === 24 ? minor < 24 : major < 26 || (major === 26 && minor < 15);
}
