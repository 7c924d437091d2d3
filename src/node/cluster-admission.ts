import type { Clock } from '../base/clock.ts'
import { liveMembers } from '../cluster/member-metadata.ts'
import type { UnderlayPort } from '../cluster/underlay/index.ts'

const POLL_MS = 10
/** How long a node waits to hear from any other member. The first node to start after a power cut hears from none. */
const CONTACT_MS_MAX = 1_000
/** How long it waits for its registration, which needs a quorum of the cluster's own range. */
const REGISTRATION_MS_MAX = 8_000

/**
 * Waits for the cluster's verdict on a starting node. The registration rejects a node that was decommissioned while it was
 * down, that lacks a feature which the cluster uses, or whose data directory is older than its last run.
 */
export async function waitForAdmission(
  underlay: UnderlayPort,
  ranges: { readonly registered: boolean },
  clock: Clock,
): Promise<void> {
  const startedMs = clock.monotonic()
  // There is no verdict to wait for outside a cluster, or in one that never had another member.
  while (!ranges.registered && underlay.cluster?.lonely === false) {
    const msMax = liveMembers(underlay).length > 1 ? REGISTRATION_MS_MAX : CONTACT_MS_MAX
    if (clock.monotonic() - startedMs >= msMax) return
    await new Promise<void>((resolve) => clock.after(POLL_MS, resolve))
  }
}
