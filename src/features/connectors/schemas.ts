/** The JSON Schemas of the connector routes. */

import { Type } from '@sinclair/typebox'
import { optionSchema } from '../../api/option-schemas.ts'
import {
  choice,
  field,
  list,
  nullable,
  object,
  optional,
  orNull,
  record,
  refine,
  SILENT,
  TEXT,
  warned,
} from '../../api/schema.ts'
import { CONNECTOR_TYPES } from '../../connectors/kinds.ts'
import { COMMON_OPTIONS } from '../../connectors/options.ts'

/**
 * A connector's work is split into partitions, and these are their possible states, worst first. The connector as a
 * whole shows the worst state of any partition.
 */
export const CONNECTOR_STATES = [
  'unassigned',
  'unknown',
  'retrying',
  'stalled',
  'starting',
  'connecting',
  'connected',
  'paused',
] as const

/**
 * A connector's work is split into partitions, each with its own queue. A partition is shown as stalled if it is
 * connected to the remote system, but its oldest queued message is older than this many ms.
 */
export const STALLED_MS = 60_000

const TYPE = choice<string>(CONNECTOR_TYPES)
const LABEL = field('string', 'Display name of the connector type.')

export const NAME = field('string', 'Connector name, unique within the tenant: 1 to 64 letters, digits, _ and -.')

/**
 * The schema of a connector definition. It leaves validation of the values to the configuration file's parser, so that
 * the API and the file accept the same definitions.
 */
export const DEFINITION = Type.Unsafe<{ type?: unknown; [key: string]: unknown }>(
  object(
    {
      type: Type.Unknown({ description: `One of ${CONNECTOR_TYPES.join(', ')}.` }),
      ...optional(
        Object.fromEntries(
          Object.entries(COMMON_OPTIONS).map(([key, { sentence }]) => [key, Type.Unknown({ description: sentence })]),
        ),
      ),
    },
    {
      description:
        'A connector definition, with the same keys as an entry under `connectors` in the configuration file. docs/reference/configuration.md lists the keys of each type.',
      additionalProperties: true,
    },
  ),
)

const PROGRESS = {
  state: choice(CONNECTOR_STATES, {
    description: `\`stalled\`: connected, but the oldest message has waited for more than ${STALLED_MS / 1_000} s. \`unknown\`: the node did not respond. A connector has the worst state of its partitions.`,
  }),
  backlog: nullable(
    object({
      messages: field('integer', 'Messages in the backlog, waiting to be acknowledged by the external system.'),
      bytes: field('integer', 'Size of the messages in the backlog, in bytes.'),
      oldestAgeMs: orNull('integer', 'Age of the oldest message. Null if the backlog is empty.'),
      dropped: field('integer', 'Messages dropped because the backlog was full.'),
    }),
    'Outbound messages that the external system has not acknowledged yet. Null if the backlog could not be read in time.',
  ),
  lastError: nullable(
    object({
      message: field(
        'string',
        'The error message. It may contain text from the external system, so escape it before display.',
      ),
      time: Type.String({ format: 'date-time' }),
    }),
  ),
  refusal: orNull(
    'string',
    'Which filters or topics of `in` mappings the external system refuses now, and why. The other mappings continue. Escape it before display.',
  ),
  sent: field('integer', 'Messages that the external system has acknowledged since the partition started on its node.'),
  received: field('integer', 'Messages received from the external system since the partition started on its node.'),
  deadLetters: field('integer', 'Messages that became dead letters since the partition started on its node.'),
  retries: field('integer', 'Failures retried since the partition started on its node.'),
  sessionsLost: field(
    'integer',
    "Times that the remote broker had lost a bridge's session, since the partition started on its node.",
  ),
}

export const PARTITION = object({
  partition: field('integer'),
  node: orNull('string', 'The node that the partition is assigned to.'),
  since: orNull('string', 'When the connection state last changed, in ISO 8601.'),
  ...PROGRESS,
})

const INFO = {
  tenant: TEXT,
  name: NAME,
  type: TYPE,
  typeLabel: LABEL,
  target: field('string', 'Address of the external system. Credentials are masked.'),
  source: choice(['config', 'api'], { description: 'Whether a configuration file or the API defined the connector.' }),
  version: field('integer', 'Version of the connector. It increases with every change.'),
  paused: field('boolean'),
  ...PROGRESS,
  storedDeadLetters: orNull(
    'integer',
    'The dead letters that wait for a retry. Null if they could not be counted in time.',
  ),
  partitions: list(PARTITION),
  definition: refine(DEFINITION, { description: 'The definition with all defaults. Secrets are masked.' }),
}

export const CONNECTOR = warned({ ...INFO, silent: SILENT })
export const UPDATED = object({
  ...INFO,
  silent: SILENT,
  warnings: list(
    field(
      'string',
      'How the update affects queued messages, such as a backlog that goes to a new URL, or a filter that looks mistyped.',
    ),
  ),
})
export const LISTED = object(INFO)
export const CONNECTORS = object({ connectors: list(LISTED), silent: SILENT })
const KEY = field('string', 'Path of the option in a definition, such as `tls.ca`. `*` stands for an entry of a list.')
const KIND = object({
  type: TYPE,
  label: LABEL,
  description: TEXT,
  connectionKeys: list(field('string', 'An option that most connectors need. The first one is the address.')),
  addressExample: TEXT,
  optionLabels: record(TEXT, { description: 'Form labels, by option name.' }),
  options: list(optionSchema({ key: KEY })),
})
export const TYPES = object({ types: list(KIND) })
export const DELETED = object({
  tenant: TEXT,
  name: NAME,
  discarded: orNull(
    'integer',
    'Messages that were in the backlog, and dead letters. Null if they could not be counted.',
  ),
})
export const TESTED = object({
  ok: field('boolean'),
  node: field('string', 'The node that ran the connection test.'),
  error: orNull('string', 'Why the test failed. It may contain text from the external system.'),
})
