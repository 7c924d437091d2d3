import type { ConnectorAdmin, ConnectorRequest } from '../../admin/connectors/connector-admin.ts'
import { listConnectorTypes } from '../../admin/connectors/types.ts'
import type { TenantId } from '../../base/ids.ts'
import type { ApiRequest, ApiRoute } from '../routes.ts'
import { CONNECTOR, CONNECTORS, DEFINITION, DELETED, NAME, TESTED, TYPES, UPDATED } from './connector-schemas.ts'

interface Body {
  name?: string
  definition?: unknown
}

const OF_TENANT = '/tenants/:tenant/connectors'
const ONE = `${OF_TENANT}/:name`

/**
 * The HTTP API routes for connectors. A tenant's token can only read them: every change decides which addresses the
 * broker connects to, or which messages leave it, and so needs a cluster-wide token.
 */
export function connectorRoutes(admin: ConnectorAdmin): ApiRoute[] {
  const read = { method: 'GET', role: 'read', tag: 'connectors' } as const
  const change = { method: 'POST', role: 'admin', overTenant: true, tag: 'connectors', result: CONNECTOR } as const
  return [
    {
      ...read,
      path: '/connector-types',
      summary: 'List the options of each connector type, with their defaults and allowed values.',
      result: TYPES,
      handle: listConnectorTypes,
    },
    {
      ...read,
      path: '/connectors',
      summary: 'List the connectors of all tenants, with their state and backlog.',
      result: CONNECTORS,
      handle: () => admin.list(null),
    },
    {
      ...read,
      path: OF_TENANT,
      summary: "List a tenant's connectors, with their state and backlog.",
      result: CONNECTORS,
      handle: ({ params }) => admin.list(params.tenant as TenantId),
    },
    {
      ...change,
      path: OF_TENANT,
      summary: 'Create a connector. Messages published after the response are queued for it.',
      body: { type: 'object', required: ['name', 'definition'], properties: { name: NAME, definition: DEFINITION } },
      handle: (request) => admin.create(targetOf(request), bodyOf(request).definition),
    },
    {
      ...read,
      path: ONE,
      summary: 'Show a connector: its partitions, its last error, and its definition with the secrets masked.',
      result: CONNECTOR,
      handle: (request) => admin.show(targetOf(request)),
    },
    {
      ...change,
      method: 'PUT',
      path: ONE,
      summary:
        "Replace a connector's definition and keep its backlog. A secret that is omitted or masked keeps its value.",
      body: { type: 'object', required: ['definition'], properties: { definition: DEFINITION } },
      result: UPDATED,
      handle: (request) => admin.update(targetOf(request), bodyOf(request).definition),
    },
    {
      ...change,
      method: 'DELETE',
      path: ONE,
      summary: 'Delete a connector. Without `force`, its backlog must be empty.',
      query: { force: { type: 'boolean', default: false, description: 'Discard the messages in the backlog.' } },
      result: DELETED,
      handle: (request) => admin.delete(targetOf(request), request.query.force === 'true'),
    },
    {
      ...change,
      role: 'operate',
      path: `${ONE}/pause`,
      summary: 'Disconnect a connector from its external system. Outbound messages are still queued.',
      handle: (request) => admin.setPaused(targetOf(request), true),
    },
    {
      ...change,
      role: 'operate',
      path: `${ONE}/resume`,
      summary: 'Resume a paused connector.',
      handle: (request) => admin.setPaused(targetOf(request), false),
    },
    {
      ...change,
      path: `${ONE}/test`,
      summary:
        "Check that the responding node can reach a connector's external system, with the given or the stored definition.",
      body: { type: 'object', properties: { definition: DEFINITION } },
      result: TESTED,
      handle: (request) => admin.test(targetOf(request), bodyOf(request).definition),
    },
  ]
}

function bodyOf({ body }: ApiRequest): Body {
  return (body ?? {}) as Body
}

function targetOf(request: ApiRequest): ConnectorRequest {
  const { params, caller } = request
  return { tenant: params.tenant as TenantId, name: params.name ?? bodyOf(request).name!, by: caller.name }
}
