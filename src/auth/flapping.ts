import { setBounded } from '../base/collections/bounded-map.ts'
import type { OptionTable, OptionValues } from '../base/options/option.ts'
import { nameDigest } from './passwords/guess-limit.ts'

/**
 * Flapping detection is off by default, because a device with poor radio coverage looks the same as a misbehaving one.
 */
export const FLAPPING_OPTIONS = {
  enabled: {
    type: 'boolean',
    default: false,
    sentence: 'Temporarily bans a client id that keeps losing its connection, as when two clients share one id.',
  },
  disconnectsMax: {
    type: 'integer',
    default: 15,
    min: 2,
    max: 10_000,
    unit: 'count',
    sentence: 'Number of abnormal disconnects of one client id within the window that triggers a ban.',
  },
  windowSeconds: {
    type: 'integer',
    default: 60,
    min: 1,
    max: 86_400,
    unit: 'seconds',
    sentence: "Length of the time window in which a client's abnormal disconnects are counted towards a ban.",
  },
  banSeconds: {
    type: 'integer',
    default: 300,
    min: 1,
    max: 86_400,
    unit: 'seconds',
    sentence: 'Duration of a ban. Banned MQTT 5 clients are refused with reason code 0x8A.',
  },
  clientsMax: {
    type: 'integer',
    default: 100_000,
    min: 100,
    max: 10_000_000,
    unit: 'count',
    sentence:
      'Maximum clients whose abnormal disconnects are tracked. Above it, the client whose last abnormal disconnect is oldest is forgotten.',
  },
} as const satisfies OptionTable

export type FlappingOptions = OptionValues<typeof FLAPPING_OPTIONS>

/** A longer client id is remembered by its digest, so that `clientsMax` also bounds the memory. */
const CLIENT_ID_LENGTH_MAX = 64

interface DisconnectRecord {
  disconnects: number
  windowEndMs: number
  bannedUntilMs: number
}

/**
 * Bans clients that disconnect abnormally too often. A lost connection, a keep-alive timeout, a protocol error and a
 * takeover count as abnormal. A DISCONNECT with reason 0x00 does not. A pure state machine: the caller passes the time.
 *
 * Disconnects are counted in a time window that starts at the first one. Later ones do not extend the window, so a
 * client that loses its connection only occasionally is never banned.
 */
export class FlapGuard {
  readonly #options: FlappingOptions
  /** The disconnect history by tenant and client id, ordered by each client's last abnormal disconnect. */
  readonly #records = new Map<string, DisconnectRecord>()

  constructor(options: FlappingOptions) {
    this.#options = options
  }

  get size(): number {
    return this.#records.size
  }

  /** Records an abnormal disconnect. Returns true if it triggers a ban. */
  disconnected(tenant: string, clientId: string, nowMs: number): boolean {
    if (!this.#options.enabled) return false
    const key = keyOf(tenant, clientId)
    const record = this.#counted(this.#records.get(key), nowMs)
    const banned = record.disconnects >= this.#options.disconnectsMax && record.bannedUntilMs <= nowMs
    if (banned) {
      record.bannedUntilMs = nowMs + this.#options.banSeconds * 1000
      record.disconnects = 0
    }
    setBounded(this.#records, key, record, this.#options.clientsMax)
    return banned
  }

  /** Returns the time at which the client's ban ends, or 0 if it is not banned. */
  bannedUntilMs(tenant: string, clientId: string, nowMs: number): number {
    if (this.#records.size === 0) return 0
    const record = this.#records.get(keyOf(tenant, clientId))
    return record !== undefined && record.bannedUntilMs > nowMs ? record.bannedUntilMs : 0
  }

  /** Drops the counts and bans of a deleted tenant. */
  forget(tenant: string): void {
    for (const key of this.#records.keys()) if (key.startsWith(`${tenant}\0`)) this.#records.delete(key)
  }

  #counted(known: DisconnectRecord | undefined, nowMs: number): DisconnectRecord {
    const windowEndMs = nowMs + this.#options.windowSeconds * 1000
    if (known === undefined) return { disconnects: 1, windowEndMs, bannedUntilMs: 0 }
    if (nowMs < known.windowEndMs) known.disconnects++
    else {
      known.disconnects = 1
      known.windowEndMs = windowEndMs
    }
    return known
  }
}

function keyOf(tenant: string, clientId: string): string {
  return `${tenant}\0${clientId.length > CLIENT_ID_LENGTH_MAX ? `\0${nameDigest(clientId)}` : clientId}`
}
