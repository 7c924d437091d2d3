/** Response schemas of the routes for the report and the support bundle. */
import { Type } from '@sinclair/typebox'
import { choice, field, list, object, orNull, record, TEXT } from '../../api/schema.ts'
import { LARGEST } from '../queues/schemas.ts'
import { SPACE } from '../space/view.ts'

export const REPORT = object({
  findings: list(
    object({
      severity: choice(['error', 'warning']),
      // It may also be the part of a health reason.
      check: field('string', 'The subject, such as network, certificate, clock or settings.'),
      nodes: list(TEXT, 'The names of the affected nodes. Empty if it is the whole cluster.'),
      message: field('string', 'What is wrong, and what to do.'),
      related: list(TEXT, 'What the affected nodes report themselves, probably for the same cause.'),
    }),
    'Errors come first.',
  ),
  nodes: list(
    object({
      id: TEXT,
      name: TEXT,
      address: field('string', 'The advertised gossip address.'),
      version: TEXT,
      state: choice(['checked', 'stopped', 'unreachable', 'older-release']),
      error: orNull('string', 'Why the node is not checked.'),
      // Negative if it is behind.
      clockAheadMs: field('integer', "How far its wall clock is at least ahead of the responding node's."),
    }),
  ),
  ports: list(
    object({
      from: TEXT,
      to: TEXT,
      port: field('string', 'gossip-udp, gossip-tcp or rpc.'),
      address: TEXT,
      outcome: field('string', 'ok, unreachable or rejected.'),
      cause: field('string', 'A code for the failure, such as timeout or secret.'),
      message: TEXT,
    }),
    'The result of each probe.',
  ),
  largestQueues: LARGEST,
  space: SPACE,
})

const PART = record(Type.Unknown(), { description: 'For people to read. Its fields may change in any release.' })
export const BUNDLE = object({ contents: TEXT, createdAt: TEXT, report: REPORT, cluster: PART, nodes: list(PART) })
