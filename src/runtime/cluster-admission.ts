import { type Clock, sleep, within } from '../base/time/clock.ts'
import { liveMembers } from '../cluster/member-metadata.ts'
import { LISTEN_MS } from '../cluster/underlay/core/bootstrap.ts'
import type { UnderlayPort } from '../cluster/underlay/index.ts'

const POLL_MS = 10
/**
 * A starting node tries to register with the cluster, but continues starting after this time if it has found no other
 * live member. After a power cut, for example, the first node to start finds none.
 */
const CONTACT_MS_MAX = 1_000
/**
 * Maximum time that a starting node waits until the cluster has registered it. Registration is a write to the range
 * that holds the cluster's metadata, so it cannot finish while that range has no quorum.
 */
const REGISTRATION_MS_MAX = 8_000
/** Maximum time that a founder waits until it has written its cluster's metadata, which takes seconds on a busy machine. */
const FOUNDING_MS_MAX = 30_000

/** Maximum time that the start of a node without seeds waits while the node listens for an existing cluster. */
const LISTENING_MS_MAX = 2 * LISTEN_MS

/** Waits until a node without seeds has founded a cluster or rejoined its own, so that its first clients are served. */
export async function waitWhileListening(underlay: UnderlayPort, clock: Clock): Promise<void> {
  if (underlay.cluster !== null) return
  let unwatch = () => {}
  const decided = new Promise<void>((resolve) => {
    unwatch = underlay.on(() => underlay.cluster !== null && resolve())
  })
  await within(clock, LISTENING_MS_MAX, decided)
  unwatch()
}

/**
 * Waits until the cluster accepts or rejects a starting node. The cluster rejects a node that was decommissioned while
 * it was down, that lacks a feature which the cluster uses, or whose data directory is older than its last run.
 * A node that has always been alone waits only for its own metadata, without which it refuses publishes.
 */
export async function waitForAdmission(
  underlay: UnderlayPort,
  ranges: { readonly registered: boolean; readonly metadata: { readonly missing: boolean } },
  clock: Clock,
): Promise<void> {
  const startedMs = clock.monotonic()
  while (underlay.cluster !== null && (underlay.cluster.lonely ? ranges.metadata.missing : !ranges.registered)) {
    const joinMsMax = liveMembers(underlay).length > 1 ? REGISTRATION_MS_MAX : CONTACT_MS_MAX
    if (clock.monotonic() - startedMs >= (underlay.cluster.lonely ? FOUNDING_MS_MAX : joinMsMax)) return
    await sleep(clock, POLL_MS)
  }
}
