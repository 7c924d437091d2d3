import type { SettingsComparison } from '../../../rpc/generated/node.ts'
import type { NodeParts } from '../../node-parts.ts'
import type { ApplyResult } from '../routes.ts'
import { agreedSubjects, applyAgreedValues } from './agreed-values.ts'
import { agreedChanges, type InForceParts, storedValues } from './in-force.ts'

type Parts = Pick<NodeParts, 'cluster' | 'ranges' | 'plugins'>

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
