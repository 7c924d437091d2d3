import { AUTH_HTTP_OPTIONS } from '../auth/http/options.ts'
import { JWT_OPTIONS } from '../auth/jwt/options.ts'
import type { OptionTable } from '../base/option.ts'
import { SINK_OPTIONS } from '../events/sinks/options.ts'

const module = <Absent extends string, Sentence extends string>(absent: Absent, sentence: Sentence) =>
  ({ type: 'string', path: true, default: null, absent, sentence }) as const

export const PLUGIN_OPTIONS = {
  auth: {
    type: 'string',
    path: true,
    default: 'none',
    keywords: ['none', 'file', 'jwt', 'http'],
    sentence: "Who may connect and do what: 'none' (anybody, everything), 'file', 'jwt', 'http', or a module.",
  },
  authNone: {
    type: 'group',
    sentence: "Options of `auth: 'none'`.",
    options: {
      beyondLoopback: {
        type: 'boolean',
        default: false,
        sentence: 'Lets a broker without authentication listen beyond loopback: anybody who reaches it may do all.',
      },
    },
  },
  authFile: {
    type: 'group',
    sentence: "Options of `auth: 'file'`.",
    options: {
      path: {
        type: 'string',
        path: true,
        default: null,
        absent: 'nobody can log in',
        sentence: 'File of user names and password hashes, written by `flockmq passwd`.',
      },
      acl: {
        type: 'string',
        path: true,
        default: null,
        absent: 'who is logged in may do everything in the own tenant',
        sentence: 'File of permissions by topic pattern.',
      },
    },
  },
  authJwt: {
    type: 'group',
    sentence: "Options of `auth: 'jwt'`: clients show tokens that somebody else signed.",
    options: JWT_OPTIONS,
  },
  authHttp: {
    type: 'group',
    sentence: "Options of `auth: 'http'`: a service of yours is asked.",
    options: AUTH_HTTP_OPTIONS,
  },
  events: {
    type: 'list',
    path: true,
    default: [],
    sentence: 'Modules that are told of events: connects, drops, refusals.',
  },
  sinks: {
    type: 'map',
    entryName: 'sink',
    sentence: 'Where events go, each place with a name of your choice.',
    default: {},
    entries: SINK_OPTIONS,
  },
  settings: module('settings of tenants come from the configuration', 'Module that gives settings of tenants.'),
  throttle: module('only the quotas in the settings count', 'Module that says whether a tenant may use more.'),
  balancer: module('every client stays here', 'Module that sends clients to other servers (MQTT 5 0x9C, 0x9D).'),
  userProperties: module('they go on as they came', 'Module that changes user properties of published messages.'),
  subBrokers: {
    type: 'list',
    path: true,
    default: [],
    sentence: 'Modules that take messages for receivers that are no MQTT clients.',
  },
  deadlineMs: {
    type: 'integer',
    default: 5_000,
    min: 10,
    max: 60_000,
    unit: 'ms',
    sentence: 'How long a module may take for an answer; then the broker answers without it, and refuses in doubt.',
  },
} as const satisfies OptionTable
