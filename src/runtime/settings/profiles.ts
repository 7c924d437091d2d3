import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { MemberProfile } from '../../cluster/member-list.ts'
import type { NodeId } from '../../domain/ids.ts'
import { ANY_KEY, type MetaAccess } from '../../kv/controller/meta-settings.ts'
import { META_LIMITS, type MetaObserver, type MetaState, type SettingChange } from '../../kv/meta/index.ts'

/** The section of the cluster metadata with each member's {@link MemberProfile} as JSON, by node id. */
const SECTION = 'member-profiles'
const RETRY_MS = 1_000

export function encodeProfile({ name, address, version, zone, roles, parent }: MemberProfile): Uint8Array {
  return Buffer.from(JSON.stringify({ name, address, version, zone, roles, parent }))
}

/** Returns null for a malformed value. */
export function decodeProfile(bytes: Uint8Array): MemberProfile | null {
  try {
    const { name, address, version, zone, roles, parent } = JSON.parse(Buffer.from(bytes).toString())
    const texts = [name, address, version, zone ?? '', parent ?? '', ...roles]
    if (!Array.isArray(roles) || texts.some((text) => typeof text !== 'string')) return null
    return { name, address, version, zone: zone ?? null, roles, ...(parent && { parent }) }
  } catch {
    return null
  }
}

export function storedProfile(state: MetaState, id: string): MemberProfile | null {
  const setting = state.setting(SECTION, id)
  return setting === null ? null : decodeProfile(setting.value)
}

export interface ProfileWriterOptions {
  self: NodeId
  profile(): MemberProfile
  meta: MetaAccess['meta']
  local: Pick<MetaObserver, 'state' | 'follow'>
  clock: Clock
  log: Logger
}

/**
 * Stores this node's profile in the cluster metadata, so that it can be listed after gossip has forgotten it. Each write
 * also deletes the profiles of removed nodes, so the section does not outgrow the member limit.
 */
export class ProfileWriter {
  readonly #options: ProfileWriterOptions
  readonly #unfollow: () => void
  readonly #updates: BackgroundTask

  constructor(options: ProfileWriterOptions) {
    this.#options = options
    this.#updates = new BackgroundTask(options.clock, async () => ((await this.#update()) ? RETRY_MS : null))
    this.#unfollow = options.local.follow(() => this.#updates.wake(0))
    this.#updates.wake(0)
  }

  stop(): void {
    this.#updates.stop()
    this.#unfollow()
  }

  async #update(): Promise<boolean> {
    const { self, profile, meta, local, log } = this.#options
    const { state } = local
    if (!state.members.has(self)) return false
    const value = encodeProfile(profile())
    const stored = state.setting(SECTION, self)
    if (stored !== null && Buffer.compare(stored.value, value) === 0) return false
    const removed = [...(state.settings.get(SECTION)?.keys() ?? [])].filter((id) => state.gone.has(id))
    const change = (name: string): SettingChange => ({
      section: SECTION,
      name,
      value: name === self ? value : null,
      expected: null,
    })
    try {
      await meta.mutate(ANY_KEY, {
        type: 'set',
        changes: [self, ...removed].slice(0, META_LIMITS.changesMax).map(change),
      })
    } catch (error) {
      log.debug({ err: error }, "Cannot store this node's profile in the cluster metadata: will retry")
    }
    return true
  }
}
