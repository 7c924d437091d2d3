import { delayedService } from './delayed/index.ts'
import type { FeatureDescriptor } from './descriptor.ts'
import { distService } from './dist/index.ts'
import { groupsService } from './groups/index.ts'
import { inboxService } from './inbox/index.ts'
import { presenceService } from './presence/index.ts'
import { retainService } from './retain/index.ts'
import { rulesService } from './rules/index.ts'
import { streamService } from './stream/index.ts'
import { usageService } from './usage/index.ts'

/** To register a service, add its descriptor here. Services open, start and stop in this order. */
const REGISTERED = [
  distService,
  inboxService,
  retainService,
  delayedService,
  streamService,
  groupsService,
  presenceService,
  rulesService,
  usageService,
] as const

export const SERVICES: readonly FeatureDescriptor[] = REGISTERED

type Running = ReturnType<(typeof REGISTERED)[number]['open']>
export type Intersection<Union> = (Union extends unknown ? (each: Union) => void : never) extends (
  all: infer All,
) => void
  ? All
  : never

/** The `parts` of all services, as one object. */
export type ServiceParts = Intersection<Extract<Running, { parts: object }>['parts']>

/** The routes of all services. */
export type ServiceRoute = ReturnType<Extract<Running, { routes: unknown }>['routes']>[number]
