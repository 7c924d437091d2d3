import type { HostId, TenantId } from '../../base/ids.ts'
import type { StoredTenants } from '../../inbox/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'
import { bytesCodec, CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import type { QuotaReport, Quotas } from '../../tenant/index.ts'

/** Beside heartbeats: shares that are late are wrong, and a slow link for deliveries must not make them so. */
const QUOTAS: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.quotas,
  name: 'quotas',
  kind: 'raft',
  message: bytesCodec,
}

/** Tenants in one message: 64 KiB at most, mostly. */
const TENANTS_MAX = 250

export interface QuotaExchangeOptions {
  quotas: Quotas
  peers: Peers
  stored: StoredTenants
  /** Ranges of `inbox` that this node's store leads. */
  led: () => readonly RangeDescriptor[]
  /** The other nodes with clients, as of now. */
  others: () => Iterable<string>
}

/** Tells nodes with clients what tenants use here, and hears what they use there. */
export function joinQuotas({ quotas, peers, stored, led, others }: QuotaExchangeOptions): void {
  peers.handleMessages(QUOTAS, {
    received: (from, bytes) => {
      const letter = decodeLetter(bytes)
      if (letter !== null) quotas.heard(from, letter.report, letter.whole)
    },
  })
  const tell = (report: QuotaReport, whole: boolean) => {
    const letters = encodeLetters(report, whole)
    // What a link does not take is told again a quarter of a second later.
    for (const node of others()) for (const letter of letters) peers.send(node as HostId, QUOTAS, letter)
  }
  quotas.connect(
    { tell },
    {
      changes: () => stored.changes(led().map(({ id }) => id)),
      of: (tenant: TenantId) => {
        const { sessions, bytes, subscriptions, members } = stored.of(tenant)
        return {
          persistentSessions: sessions,
          persistentSessionBytes: bytes,
          persistentSubscriptions: subscriptions,
          sharedSubscriptions: members,
        }
      },
    },
  )
}

interface Letter {
  /** Tenants that are not named use nothing that matters. */
  whole: boolean
  report: QuotaReport
}

/** At least one; all but the first add to it. */
export function encodeLetters(report: QuotaReport, whole: boolean): Uint8Array[] {
  const tenants = Object.entries(report)
  const letters: Uint8Array[] = []
  for (let from = 0; from === 0 || from < tenants.length; from += TENANTS_MAX) {
    const part = Object.fromEntries(tenants.slice(from, from + TENANTS_MAX))
    const letter: Letter = { whole: whole && from === 0, report: part }
    letters.push(Buffer.from(JSON.stringify(letter)))
  }
  return letters
}

/** Null where it is damaged. */
export function decodeLetter(bytes: Uint8Array): Letter | null {
  try {
    const { whole, report } = JSON.parse(Buffer.from(bytes).toString()) as Letter
    const isSound = Object.values(report).every((lines) => Object.values(lines).every(Number.isFinite))
    return typeof whole === 'boolean' && isSound ? { whole, report } : null
  } catch {
    return null
  }
}
