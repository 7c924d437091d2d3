import type { Clock } from '../base/clock.ts'
import { liveMembers } from '../cluster/member-metadata.ts'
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

/**
 * Waits until the cluster accepts or rejects a starting node. The cluster rejects a node that was decommissioned while
 * it was down, that lacks a feature which the cluster uses, or whose data directory is older than its last run.
 */
export async function waitForAdmission(
  underlay: UnderlayPort,
  ranges: { readonly registered: boolean },
  clock: Clock,
): Promise<void> {
  const startedMs = clock.monotonic()
  // Wait until the cluster has registered this starting node. A node that has always been the only member of its
  // cluster need not wait.
  while (!ranges.registered && underlay.cluster?.lonely === false) {
    const msMax = liveMembers(underlay).length > 1 ? REGISTRATION_MS_MAX : CONTACT_MS_MAX
    if (clock.monotonic() - startedMs >= msMax) return
    await new Promise<void>((resolve) => clock.after(POLL_MS, resolve))
  }
}
