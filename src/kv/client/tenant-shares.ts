import { asBuffer } from '../../base/bytes/binary.ts'

/** Returns the tenant of a key. Every key space starts its keys with the tenant, followed by the byte 0x00 or 0x01. */
export function tenantOfKey(key: Uint8Array): string {
  const end = key.findIndex((byte) => byte <= 1)
  return asBuffer(key).toString('latin1', 0, Math.max(0, end))
}

const NOTHING = { commands: 0, bytes: 0 }

/** Counts each tenant's commands in a queue. */
export class TenantShares {
  readonly #shares = new Map<string, { commands: number; bytes: number }>()

  of(tenant: string): Readonly<{ commands: number; bytes: number }> {
    return this.#shares.get(tenant) ?? NOTHING
  }

  count({ key, bytes }: { key: Uint8Array; bytes: number }, sign: 1 | -1): void {
    const tenant = tenantOfKey(key)
    const share = this.#shares.get(tenant) ?? { commands: 0, bytes: 0 }
    share.commands += sign
    share.bytes += sign * bytes
    if (share.commands === 0) this.#shares.delete(tenant)
    else this.#shares.set(tenant, share)
  }
}
