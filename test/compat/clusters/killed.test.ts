/** The full stop: the current build starts on all three data directories of a release's cluster that was killed under load. */
import { expect, onTestFinished, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { using } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'
import { RELEASES } from '../release.ts'
import { killedClusterOf, resumeClients } from './killed.ts'
import { addRecorded } from './nodes.ts'

const PASSES = 'flockmq_scrub_passes_total'

test.each(fewerInCi(RELEASES))(
  'a killed cluster of release %s delivers every acknowledged message, and its replicas are equal',
  async (release) => {
    await using(
      async (fleet) => {
        const nodes = await addRecorded(fleet, killedClusterOf(release))
        await fleet.startAll()
        await fleet.gatesOpen()
        await fleet.ready()

        // The first scrub sees the old messages, which the clients then remove.
        const scrub = async () => {
          // A pass that is running may have begun earlier, so only the one after it counts.
          const goals = await Promise.all(nodes.map(async (node) => (await node.metric(PASSES)) + 2))
          for (const [i, node] of nodes.entries())
            await until(`${node.name} has scrubbed its data`, async () => (await node.metric(PASSES)) >= goals[i]!)
          for (const node of nodes)
            expect(await node.metrics(), node.name).toMatch(/^flockmq_damage_last_found_timestamp_seconds 0$/m)
        }
        await scrub()

        const workload = resumeClients(release, fleet)
        onTestFinished(() => workload.stop())
        await workload.progress(1)
        const violations = await workload.finish()
        expect(violations, violations.join('\n')).toEqual([])
        await scrub()
      },
      { set: ['store.scrubIntervalMs=1000'] },
    )
  },
)
