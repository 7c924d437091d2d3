import { createSecretKey, hkdfSync, type KeyObject, scrypt } from 'node:crypto'
import { promisify } from 'node:util'
import { setBounded } from '../base/collections/bounded-map.ts'

const scryptAsync = promisify<string, string, number, object, Buffer>(scrypt)
const MASTER_KEYS_MAX = 16
const masterKeys = new Map<string, Promise<Buffer>>()

/**
 * Derives a 256-bit key for one purpose from a cluster secret. The first call for a secret deliberately takes about
 * 50 ms, to slow down guessing. The salt is a constant, because the secret is all that nodes share at first.
 */
export async function deriveSecretKey(secret: string, purpose: string): Promise<KeyObject> {
  const master =
    masterKeys.get(secret) ??
    scryptAsync(secret.normalize('NFC'), 'flockmq cluster.secret', 32, { N: 16_384, r: 8, p: 1 })
  setBounded(masterKeys, secret, master, MASTER_KEYS_MAX)
  return createSecretKey(new Uint8Array(hkdfSync('sha256', await master, '', purpose, 32)))
}
