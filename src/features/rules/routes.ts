import { route } from '../../api/define-route.ts'
import { field, IF_VERSION, list, object, optional } from '../../api/schema.ts'
import { includesRole, PAYLOAD_ROLE } from '../../rpc/access/api-roles.ts'
import type { DeadLetterAdmin } from '../dead-letters/admin.ts'
import type { Republisher } from '../dead-letters/republish.ts'
import { deadLetterRoutes } from '../dead-letters/routes.ts'
import { quote } from '../messages/dto.ts'
import type { RuleAdmin } from './admin.ts'
import { deadLetterKey } from './dead-letters.ts'
import { PLACEMENT, RULE_DETAIL, RULE_INPUT, RULES, SAMPLE, SAVED, TENANTS, TEST_RESULT } from './schemas.ts'

/** Fits the largest list, even if it is indented. */
const LIST_BYTES_MAX = 256 * 1024
/** Fits a draft and two payloads of the largest size that a rule reads, in base64. */
const TEST_BYTES_MAX = 1024 * 1024

export function ruleRoutes(admin: RuleAdmin, deadLetters: DeadLetterAdmin, republish: Republisher) {
  const tag = 'rules'
  const requires = { problem: 'Cannot store rules yet' }
  return [
    route('GET /rules', {
      role: 'read',
      tag,
      summary: 'List the tenants that have message rules.',
      result: TENANTS,
      handle: async ({ checkpoint }) => ({ tenants: await admin.tenants(checkpoint) }),
    }),
    route('GET /tenants/{tenant}/rules', {
      role: 'read',
      tag,
      summary: "List a tenant's message rules in their running order, with their counters and last errors.",
      result: RULES,
      handle: ({ params, caller }) => admin.list(params.tenant, includesRole(caller.role, PAYLOAD_ROLE)),
    }),
    route('PUT /tenants/{tenant}/rules', {
      requires,
      role: 'admin',
      tag,
      summary: "Replace all of a tenant's message rules atomically, except those of the configuration file.",
      body: object({ rules: list(RULE_INPUT), ...optional({ version: IF_VERSION }) }),
      bodyBytesMax: LIST_BYTES_MAX,
      result: SAVED,
      handle: ({ params, body }) => admin.replace(params.tenant, body.rules, body.version),
    }),
    route('GET /tenants/{tenant}/rules/{name}', {
      role: 'read',
      tag,
      summary: 'Show a message rule with its counters and last error.',
      result: RULE_DETAIL,
      handle: ({ params, caller }) => admin.show(params.tenant, params.name, includesRole(caller.role, PAYLOAD_ROLE)),
    }),
    route('PUT /tenants/{tenant}/rules/{name}', {
      requires,
      role: 'admin',
      tag,
      summary:
        'Create or replace a message rule. By default, a new rule runs last and an existing one keeps its place.',
      query: PLACEMENT,
      body: RULE_INPUT,
      result: object({ ...SAVED.properties, created: field('boolean') }),
      handle: ({ params, query, body }) => admin.put(params.tenant, params.name, body, query),
    }),
    route('DELETE /tenants/{tenant}/rules/{name}', {
      requires,
      role: 'admin',
      tag,
      summary: 'Delete a message rule.',
      query: { version: IF_VERSION },
      result: SAVED,
      handle: ({ params, query }) => admin.delete(params.tenant, params.name, query.version),
    }),
    ...deadLetterRoutes('/tenants/{tenant}/rules/{name}/dead-letters', {
      tag,
      what: 'the messages for which a message rule has failed',
      admin: deadLetters,
      find: ({ tenant, name }) => ({
        key: deadLetterKey(tenant, name),
        label: `rule ${quote(name)}`,
        redeliver: (letter) => republish(tenant, letter),
      }),
    }),
    route('POST /tenants/{tenant}/rule-tests', {
      role: 'publish',
      audited: false,
      tag,
      summary: 'Run a sample message through the message rules and show each step. Nothing is published or counted.',
      body: object({
        message: SAMPLE,
        ...optional({ rules: list(RULE_INPUT, "A draft that replaces the API's rules in this test.") }),
      }),
      bodyBytesMax: TEST_BYTES_MAX,
      result: TEST_RESULT,
      handle: ({ params, body, checkpoint }) => admin.test(params.tenant, body.message, body.rules, checkpoint),
    }),
  ]
}
