import type { ApplyResult } from '../../features/config/routes.ts'
import type { MqttParts } from '../../mqtt/index.ts'
import type { SettingsComparison } from '../../rpc/generated/node.ts'
import { agreedSubjects, applyAgreedValues } from '../settings/agreed-values.ts'
import { agreedChanges, type InForceParts, storedValues } from '../settings/in-force.ts'
import type { NodeParts } from './parts.ts'

type Parts = Pick<NodeParts, 'cluster' | 'ranges' | 'plugins'>

/** Returns the MQTT server's view of whether this node has the cluster's settings yet. */
export function mqttMetadata(ranges: Parts['ranges']): NonNullable<MqttParts['metadata']> {
  return {
    get missing() {
      return ranges.metadata.missing
    },
    // A restore or a suspension may have begun while the node was down.
    arrival: () => ranges.catchUp(),
    current: ranges.currentMetadata,
  }
}

export function settingsStatus(parts: Parts): SettingsComparison {
  const { clusterSettings, storedTenants } = parts.ranges
  return { ...clusterSettings.comparison(), ...storedValues(inForceParts(parts), storedTenants) }
}

export function inForceParts({ cluster, ranges, plugins }: Parts): InForceParts {
  return { state: ranges.meta.state, settings: plugins.settings, nameOf: (node) => cluster.names.of(node) }
}

/** Serves `flockmq config apply`. */
export async function applyAgreed(parts: Parts, dryRun: boolean): Promise<ApplyResult> {
  const { metaSettings } = parts.ranges
  const { length } = await agreedSubjects(metaSettings)
  const changes = agreedChanges(inForceParts(parts))
  return { subjects: dryRun ? length : await applyAgreedValues(metaSettings), changes }
}
