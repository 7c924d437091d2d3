import { delayedFeature } from './delayed/index.ts'
import type { FeatureDescriptor } from './descriptor.ts'
import { distFeature } from './dist/index.ts'
import { groupsFeature } from './groups/index.ts'
import { inboxFeature } from './inbox/index.ts'
import { presenceFeature } from './presence/index.ts'
import { retainFeature } from './retain/index.ts'
import { rulesFeature } from './rules/index.ts'
import { streamFeature } from './stream/index.ts'
import { usageFeature } from './usage/index.ts'

/** To register a feature, add its descriptor here. Features open, start and stop in this order. */
const REGISTERED = [
  distFeature,
  inboxFeature,
  retainFeature,
  delayedFeature,
  streamFeature,
  groupsFeature,
  presenceFeature,
  rulesFeature,
  usageFeature,
] as const

export const FEATURES: readonly FeatureDescriptor[] = REGISTERED

type Running = ReturnType<(typeof REGISTERED)[number]['open']>
export type Intersection<Union> = (Union extends unknown ? (each: Union) => void : never) extends (
  all: infer All,
) => void
  ? All
  : never

/** The `parts` of all features, as one object. */
export type FeatureParts = Intersection<Extract<Running, { parts: object }>['parts']>

/** The routes of all features. */
export type FeatureRoute = ReturnType<Extract<Running, { routes: unknown }>['routes']>[number]
