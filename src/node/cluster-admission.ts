import type { Clock } from '../base/clock.ts'
import { liveMembers } from '../cluster/member-metadata.ts'
import type { UnderlayPort } from '../cluster/underlay/index.ts'

const POLL_MS = 10
/**
 * How long a starting node waits for a message from any other member. The wait is bounded because the first node to
 * start after a power cut receives none.
 */
const CONTACT_MS_MAX = 1_000
/**
 * How long a starting node waits to be registered in the cluster, which needs a quorum of the cluster's metadata range.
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
