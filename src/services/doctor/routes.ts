import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, list, object, orNull, record, TEXT } from '../../api/schema.ts'
import { NODE_STATES, SEVERITIES } from './report.ts'
import type { Doctor } from './service.ts'

const REPORT = object({
  findings: list(
    object({
      severity: choice(SEVERITIES),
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
      state: choice(NODE_STATES),
      error: orNull('string', 'Why the node is not checked.'),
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
})
const PART = record(Type.Unknown(), { description: 'For people to read. Its fields may change in any release.' })

/** Neither route takes an address: nodes probe only their members and seeds. */
export function doctorRoutes(doctor: Pick<Doctor, 'report' | 'bundle'>) {
  return [
    route('GET /doctor', {
      role: 'operate',
      tag: 'cluster',
      summary: 'Check the ports, versions, settings, certificates, clocks and resource limits of all nodes.',
      result: REPORT,
      handle: () => doctor.report(),
    }),
    route('GET /doctor/bundle', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Collect what a bug report needs from all nodes, without secrets or payloads.',
      audited: true,
      result: object({ contents: TEXT, createdAt: TEXT, report: REPORT, cluster: PART, nodes: list(PART) }),
      handle: () => doctor.bundle(),
    }),
  ]
}
