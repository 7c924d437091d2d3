import { API_ROLES } from '../api/routes.ts'
import { OIDC_OPTIONS } from '../auth/oidc/options.ts'
import type { OptionTable } from '../base/options/option.ts'

/** Options of the HTTP API. */
export const API_OPTIONS = {
  host: {
    type: 'string',
    default: '127.0.0.1',
    sentence: 'Address that the HTTP API listens on. A non-loopback address requires a token.',
  },
  port: { type: 'integer', default: 8091, min: 0, max: 65_535, sentence: 'TCP port; 0 picks a free one.' },
  token: {
    type: 'secret',
    reload: 'always',
    default: null,
    absent:
      'only `tokens` apply. Without those, a node whose clients log in generates a token in DATA/api-token, and any other has an open API',
    sentence: 'Bearer token with the API role `admin`.',
  },
  tokens: {
    type: 'map',
    reload: 'always',
    entryName: 'token',
    sentence: 'Additional bearer tokens, each with a name of your choice, an API role and optionally a tenant.',
    default: {},
    entries: {
      token: { type: 'secret', default: null, sentence: 'The bearer token. Required.' },
      role: {
        type: 'choice',
        default: 'read',
        choices: API_ROLES,
        sentence:
          'API role of the token: read (view state), publish (send and read messages), operate (manage clients and nodes) or admin (change the cluster and tenant settings). Each includes the previous ones.',
      },
      tenant: {
        type: 'string',
        default: null,
        absent: 'all tenants and the cluster-wide routes',
        sentence: 'Restricts the token to this tenant.',
      },
    },
  },
  oidc: {
    type: 'group',
    equalOn: ['api'],
    sentence: 'Lets people sign in to the console with OpenID Connect, and programs call the API with access tokens.',
    options: OIDC_OPTIONS,
  },
  insecure: {
    type: 'boolean',
    reload: 'always',
    default: false,
    sentence:
      'Allows an API without tokens, on loopback only, although clients log in or the data directory was served with a token. Configured tokens still apply.',
  },
  usersPerTenantMax: {
    type: 'integer',
    default: 5_000_000,
    min: 1,
    max: 1_000_000_000,
    unit: 'count',
    sentence: 'Maximum number of stored users per tenant. Every node keeps all users on its disk.',
  },
  tls: {
    type: 'group',
    reload: 'if-set',
    sentence:
      'Serves HTTPS instead of HTTP, and requires TLS of gRPC clients on other hosts. Changed files are reloaded without a restart.',
    options: {
      cert: { type: 'string', path: true, default: null, absent: 'HTTP', sentence: 'PEM file: certificate chain.' },
      key: { type: 'string', path: true, default: null, absent: 'HTTP', sentence: 'PEM file: private key.' },
    },
  },
} as const satisfies OptionTable
