import { connect } from 'node:tls'

export const CURVES = ['X25519', 'P-256', 'X448', 'P-384', 'P-521']
const FIELDS = ['ffdhe2048', 'ffdhe4096', 'ffdhe8192']

/** Returns the key exchange groups that a local TLS port accepts, by offering each one alone. */
export async function groupsServed(port: number): Promise<string[]> {
  const groups = [...CURVES, ...FIELDS]
  const served = await Promise.all(groups.map((group) => serves(port, group)))
  return groups.filter((_, i) => served[i])
}

function serves(port: number, ecdhCurve: string): Promise<boolean> {
  const socket = connect({ host: '127.0.0.1', port, ecdhCurve, minVersion: 'TLSv1.3', rejectUnauthorized: false })
  return new Promise<boolean>((resolve) => {
    socket.on('secureConnect', () => resolve(true))
    socket.on('error', () => resolve(false))
  }).finally(() => socket.destroy())
}
