import { AUTH_FILE_OPTIONS } from '../auth/file-options.ts'
import { AUTH_HTTP_OPTIONS } from '../auth/http/options.ts'
import { JWT_OPTIONS } from '../auth/jwt/options.ts'
import { AUTH_POSTGRES_OPTIONS } from '../auth/postgres/options.ts'
import { PROVIDER_NAMES } from '../auth/provider-names.ts'
import type { OptionTable } from '../base/options/option.ts'
import { ROLES } from '../cluster/roles.ts'
import { SINK_OPTIONS } from '../events/sinks/options.ts'

const module = <Absent extends string, Sentence extends string>(absent: Absent, sentence: Sentence) =>
  ({ type: 'string', path: true, default: null, absent, sentence }) as const

export const PLUGIN_OPTIONS = {
  auth: {
    type: 'string',
    path: true,
    default: 'none',
    keywords: PROVIDER_NAMES,
    combinable: true,
    sentence:
      "Authentication and authorization provider: 'none' (allows everything), 'builtin' (users stored in the cluster), 'file', 'jwt', 'http', 'postgres', or a module. A list such as [builtin, jwt] accepts the logins of several.",
  },
  tenantFromUser: {
    type: 'boolean',
    equalOn: ['mqtt'],
    default: true,
    sentence:
      'Whether the text before the first / of a user name is the tenant. If false, a / is an ordinary character of the name, in logins and in users and ACL files.',
  },
  storeVerifiers: {
    type: 'boolean',
    equalOn: ROLES,
    default: true,
    sentence:
      'Whether the cluster stores password verifiers, which spare logins their slow hash after a restart. They need a cluster.secret outside the data directory. If false, the node erases them when it starts.',
  },
  authNone: {
    type: 'group',
    sentence: "Options of `auth: 'none'`.",
    options: {
      beyondLoopback: {
        type: 'boolean',
        default: false,
        sentence:
          'Allows listeners on non-loopback addresses without authentication. Any client that reaches them has full access.',
      },
    },
  },
  authBuiltin: {
    type: 'group',
    sentence: "Options of `auth: 'builtin'`.",
    options: {
      firstUser: {
        type: 'group',
        reload: 'always',
        sentence:
          'A user that is created at the first start of a cluster, with the user role `first-user`, which allows # and the topics of the broker. An edited hash sets its password, and an edited name creates another user. It never revives a deleted user, or replaces a password that a command set.',
        options: {
          name: {
            type: 'string',
            default: null,
            absent: 'no user is created',
            sentence: 'Login name: NAME or TENANT/NAME.',
          },
          passwordHash: {
            type: 'secret',
            default: null,
            sentence: 'Password hash, as `flockmq init` and `flockmq passwd` write it.',
          },
          backendRole: {
            type: 'string',
            default: null,
            absent: 'no user role is created',
            sentence:
              "Name of a user role for back ends, which is created in the user's tenant. It allows #, and has no limits.",
          },
          deviceRole: {
            type: 'string',
            default: null,
            absent: 'no user role is created',
            sentence:
              "Name of a user role for devices, which is created in the user's tenant. It allows publishing to devices/%u/#, and subscribing to commands/%u/#.",
          },
        },
      },
    },
  },
  authFile: {
    type: 'group',
    sentence: "Options of `auth: 'file'`.",
    options: AUTH_FILE_OPTIONS,
  },
  authJwt: {
    type: 'group',
    sentence: "Options of `auth: 'jwt'`: clients authenticate with JSON Web Tokens.",
    options: JWT_OPTIONS,
  },
  authHttp: {
    type: 'group',
    sentence: "Options of `auth: 'http'`: an external HTTP service authenticates and authorizes clients.",
    options: AUTH_HTTP_OPTIONS,
  },
  authPostgres: {
    type: 'group',
    sentence: "Options of `auth: 'postgres'`: users and their ACL entries are read from a PostgreSQL database.",
    options: AUTH_POSTGRES_OPTIONS,
  },
  events: {
    type: 'list',
    path: true,
    default: [],
    sentence: 'Event plugin modules, which receive events such as connects, dropped messages and denials.',
  },
  sinks: {
    type: 'map',
    entryName: 'sink',
    sentence: 'Destinations for broker events (a webhook, MQTT topics or the log), each with a name of your choice.',
    default: {},
    entries: SINK_OPTIONS,
  },
  settings: module('tenant settings come from the configuration and the API', 'Module that provides tenant settings.'),
  throttle: module(
    'only the quotas in the tenant settings apply',
    'Module that decides whether a tenant may use more of a resource.',
  ),
  balancer: module(
    'only traffic rules redirect clients',
    'Module that redirects clients to other servers (MQTT 5 0x9C, 0x9D).',
  ),
  splitPoints: module('ranges are split by size and load', 'Module that supplies the boundaries of ranges in advance.'),
  userProperties: module(
    'user properties are forwarded unchanged',
    'Module that changes user properties of published messages.',
  ),
  subBrokers: {
    type: 'list',
    path: true,
    default: [],
    sentence:
      'Plugin modules (sub-brokers) that subscribe to topics and deliver the messages to systems other than MQTT clients.',
  },
  deadlineMs: {
    type: 'integer',
    default: 5_000,
    min: 10,
    max: 60_000,
    unit: 'ms',
    sentence:
      'Timeout of a plugin call. After it, the broker uses a safe default; authentication and authorization are denied.',
  },
} as const satisfies OptionTable
