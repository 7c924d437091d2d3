import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import type { ApiRequest } from '../../api/routes.ts'
import { IF_VERSION, object } from '../../api/schema.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { DeadLetterAdmin } from '../dead-letters/admin.ts'
import { deadLetterRoutes } from '../dead-letters/routes.ts'
import type { ConnectorAdmin, ConnectorRequest } from './connector-admin.ts'
import { CONNECTOR, CONNECTORS, DEFINITION, DELETED, NAME, TESTED, TYPES, UPDATED } from './schemas.ts'
import { listConnectorTypes } from './views.ts'

/**
 * The HTTP API routes for connectors. A tenant's token can only read them: every change decides which addresses the
 * broker connects to, or which messages leave it, and so needs a cluster-wide token.
 */
export function connectorRoutes(admin: ConnectorAdmin, deadLetters: DeadLetterAdmin) {
  return [
    route('GET /connector-types', {
      role: 'read',
      tag: 'connectors',
      summary: 'List the options of each connector type, with their defaults and allowed values.',
      result: TYPES,
      handle: listConnectorTypes,
    }),
    route('GET /connectors', {
      role: 'read',
      tag: 'connectors',
      summary: 'List the connectors of all tenants, with their state and backlog.',
      result: CONNECTORS,
      handle: () => admin.list(null),
    }),
    route('GET /tenants/{tenant}/connectors', {
      role: 'read',
      tag: 'connectors',
      summary: "List a tenant's connectors, with their state and backlog.",
      result: CONNECTORS,
      handle: ({ params }) => admin.list(params.tenant),
    }),
    route('POST /tenants/{tenant}/connectors', {
      role: 'admin',
      clusterWide: true,
      tag: 'connectors',
      summary: 'Create a connector. Messages published after the response are queued for it.',
      body: object({ name: NAME, definition: DEFINITION }),
      result: CONNECTOR,
      handle: (request) => admin.create(targetOf(request, request.body.name), request.body.definition),
    }),
    route('GET /tenants/{tenant}/connectors/{name}', {
      role: 'read',
      tag: 'connectors',
      summary: 'Show a connector: its partitions, its last error, and its definition with the secrets masked.',
      result: CONNECTOR,
      handle: (request) => admin.show(targetOf(request)),
    }),
    route('PUT /tenants/{tenant}/connectors/{name}', {
      role: 'admin',
      clusterWide: true,
      tag: 'connectors',
      summary:
        "Replace a connector's definition and keep its backlog. A secret that is omitted or masked keeps its value.",
      body: object({ definition: DEFINITION, version: Type.Optional(IF_VERSION) }),
      result: UPDATED,
      handle: (request) => admin.update(targetOf(request), request.body.definition, request.body.version),
    }),
    route('DELETE /tenants/{tenant}/connectors/{name}', {
      role: 'admin',
      clusterWide: true,
      tag: 'connectors',
      summary: 'Delete a connector. Without `force`, it must have no backlog and no dead letters.',
      query: { force: Type.Boolean({ default: false, description: 'Discard the backlog and the dead letters.' }) },
      result: DELETED,
      handle: (request) => admin.delete(targetOf(request), request.query.force === true),
    }),
    route('POST /tenants/{tenant}/connectors/{name}/pause', {
      role: 'operate',
      clusterWide: true,
      tag: 'connectors',
      summary: 'Disconnect a connector from its external system. Outbound messages are still queued.',
      result: CONNECTOR,
      handle: (request) => admin.setPaused(targetOf(request), true),
    }),
    route('POST /tenants/{tenant}/connectors/{name}/resume', {
      role: 'operate',
      clusterWide: true,
      tag: 'connectors',
      summary: 'Resume a paused connector.',
      result: CONNECTOR,
      handle: (request) => admin.setPaused(targetOf(request), false),
    }),
    route('POST /tenants/{tenant}/connectors/{name}/test', {
      role: 'admin',
      clusterWide: true,
      tag: 'connectors',
      summary:
        "Check that the responding node can reach a connector's external system, with the given or the stored definition.",
      body: object({ definition: Type.Optional(DEFINITION) }),
      result: TESTED,
      handle: (request) => admin.test(targetOf(request), request.body.definition),
    }),
    ...deadLetterRoutes('/tenants/{tenant}/connectors/{name}/dead-letters', {
      tag: 'connectors',
      what: 'the messages that a connector could not deliver',
      admin: deadLetters,
      clusterWide: true,
      find: ({ tenant, name }) => admin.deadLettersOf(tenant, name),
    }),
  ]
}

function targetOf(
  { params, caller }: ApiRequest<{ tenant: TenantId; name?: string }>,
  name = params.name!,
): ConnectorRequest {
  return { tenant: params.tenant, name, by: caller.name }
}
