const LOOPBACK_SOURCES = 200

/**
 * Returns the address from which a client connects to a broker on the loopback interface, or undefined for any other
 * broker. One address has only about 28,000 ports, and a closed port stays in TIME_WAIT for a minute. Only Linux assigns
 * all of 127.0.0.0/8 to that interface.
 */
export function loopbackSource(host: string, client: number): string | undefined {
  const isLoopback = process.platform === 'linux' && /^127(\.\d+){3}$/.test(host)
  return isLoopback ? `127.0.1.${1 + (client % LOOPBACK_SOURCES)}` : undefined
}
