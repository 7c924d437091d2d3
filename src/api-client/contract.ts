/** The types of every operation, derived from the routes. Clients import only types from here, and so load no server code. */

import type { auditRoutes } from '../api/v1/audit.ts'
import type { backupRoutes, backupTimeRoutes } from '../api/v1/backup.ts'
import type { banRoutes } from '../api/v1/bans.ts'
import type { clientSearchRoutes } from '../api/v1/clients.ts'
import type { clusterRoutes } from '../api/v1/cluster.ts'
import type { configRoutes } from '../api/v1/config.ts'
import type { connectorRoutes } from '../api/v1/connectors.ts'
import type { diagnosticRoutes } from '../api/v1/diagnostics.ts'
import type { doctorRoutes } from '../api/v1/doctor.ts'
import type { eventRoutes } from '../api/v1/events.ts'
import type { gateRoutes } from '../api/v1/feature-gates.ts'
import type { limitRoutes } from '../api/v1/limits.ts'
import type { maintenanceRoutes } from '../api/v1/maintenance.ts'
import type { publishRoutes } from '../api/v1/messages.ts'
import type { monitorRoutes } from '../api/v1/monitor.ts'
import type { queueRoutes } from '../api/v1/queues.ts'
import type { rangeRoutes } from '../api/v1/ranges.ts'
import type { rebalanceRoutes } from '../api/v1/rebalance.ts'
import type { requestRoutes } from '../api/v1/requests.ts'
import type { restorePhaseRoutes, restoreRoute, restoreTenantsRoute } from '../api/v1/restore.ts'
import type { retainedRoutes } from '../api/v1/retained.ts'
import type { revocationRoutes } from '../api/v1/revocations.ts'
import type { clientRoutes, tenantsRoute } from '../api/v1/sessions.ts'
import type { tenantDeletionRoutes } from '../api/v1/tenant-deletion.ts'
import type { tenantStateRoutes } from '../api/v1/tenant-states.ts'
import type { quotaProblemsRoute, quotaRoute, settingsRoutes } from '../api/v1/tenants.ts'
import type { topicRoutes } from '../api/v1/topics.ts'
import type { trafficRoutes } from '../api/v1/traffic-rules.ts'
import type { userRoutes } from '../api/v1/users.ts'
import type { CoreOperation, ParamsIn } from '../rpc/access/api-roles.ts'
import type { ServiceRoute } from '../services/index.ts'

type ItemOf<Routes> = Routes extends readonly (infer Route)[] ? Route : Routes

/** The name of an operation: its method and path. */
export type Operation = CoreOperation | NonNullable<ServiceRoute['types']>['name']

type Route =
  | ServiceRoute
  | ItemOf<
      ReturnType<
        | typeof auditRoutes
        | typeof backupRoutes
        | typeof backupTimeRoutes
        | typeof banRoutes
        | typeof revocationRoutes
        | typeof clientSearchRoutes
        | typeof clusterRoutes
        | typeof configRoutes
        | typeof connectorRoutes
        | typeof diagnosticRoutes
        | typeof doctorRoutes
        | typeof eventRoutes
        | typeof gateRoutes
        | typeof limitRoutes
        | typeof maintenanceRoutes
        | typeof publishRoutes
        | typeof requestRoutes
        | typeof monitorRoutes
        | typeof queueRoutes
        | typeof rangeRoutes
        | typeof rebalanceRoutes
        | typeof restorePhaseRoutes
        | typeof restoreRoute
        | typeof restoreTenantsRoute
        | typeof retainedRoutes
        | typeof clientRoutes
        | typeof tenantsRoute
        | typeof tenantStateRoutes
        | typeof tenantDeletionRoutes
        | typeof settingsRoutes
        | typeof quotaRoute
        | typeof quotaProblemsRoute
        | typeof topicRoutes
        | typeof trafficRoutes
        | typeof userRoutes
      >
    >

type TypesByName = { [Types in NonNullable<Route['types']> as Types['name']]: Types }
/** This does not compile if an operation in the role table has no route. */
type TypesOf<Name extends Operation> = TypesByName[Name]

/** The JSON response of an operation. For an event stream, the data of each event by event name. */
export type Result<Name extends Operation> = TypesOf<Name>['result']

/** One server-sent event. Its name determines the type of its data. */
export type StreamEvent<Name extends Operation> = {
  [Event in keyof Result<Name>]-?: { event: Event; data: Result<Name>[Event] }
}[keyof Result<Name>]

export type Body<Name extends Operation> = Sent<TypesOf<Name>['body']>

export type Query<Name extends Operation> = QueryWith<TypesOf<Name>['query'], TypesOf<Name>['requiredQuery']>
type QueryWith<All, Names> = { [Key in keyof All]?: Sent<All[Key]> | null | undefined } & {
  [Key in keyof All & Names]-?: Sent<NonNullable<All[Key]>>
}

/** The path parameters, query and body of a call. */
export type Input<Name extends Operation> = Name extends unknown
  ? Part<'params', Record<ParamsIn<Name>, string>> &
      Part<'query', Query<Name>> &
      Part<'body', Body<Name>> &
      ScopeOf<Name>
  : never

/** A part of the input is required if one of its fields is, and is not allowed if it has no fields. */
type Part<Key extends string, Value> = [keyof Value] extends [never]
  ? { [_ in Key]?: never }
  : Record<never, never> extends Value
    ? { [_ in Key]?: Value }
    : { [_ in Key]: Value }

/** If the operation also exists under `/tenants/{tenant}`, a tenant in `scope` selects that one. */
type ScopeOf<Name> = Name extends `${infer Method} ${infer Path}`
  ? `${Method} /tenants/{tenant}${Path}` extends Operation
    ? { scope?: string | null | undefined }
    : { scope?: never }
  : never

/** A value as a client passes it. An optional field may be undefined, because it is then omitted. */
type Sent<Value> = Value extends Blob | Uint8Array
  ? Value
  : Value extends readonly (infer Item)[]
    ? readonly Sent<Item>[]
    : Value extends object
      ? { [Key in keyof Value]: Sent<Value[Key]> | (undefined extends Value[Key] ? undefined : never) }
      : Value
