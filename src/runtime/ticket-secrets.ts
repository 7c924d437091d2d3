import { randomBytes } from 'node:crypto'
import { deriveSecretKey } from '../cluster/secret-keys.ts'
import { TICKET_SECRET_LENGTH_MIN } from '../rpc/tls/tls-policy.ts'

/** The ticket secret of a node without a usable cluster secret, in hexadecimal. Workers get that of their node. */
export const LOCAL_TICKET_SECRET: string = randomBytes(32).toString('hex')

/** Returns the secrets from which listeners derive the keys of TLS session tickets. The first is for new tickets. */
export async function ticketSecrets(clusterSecrets: readonly string[], local = LOCAL_TICKET_SECRET): Promise<Buffer[]> {
  const usable = clusterSecrets.filter(({ length }) => length >= TICKET_SECRET_LENGTH_MIN)
  if (usable.length === 0) return [Buffer.from(local, 'hex')]
  return Promise.all(usable.map(async (secret) => (await deriveSecretKey(secret, 'tls session tickets')).export()))
}
