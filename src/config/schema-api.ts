import { API_ROLES } from '../api/routes.ts'
import type { OptionTable } from '../base/option.ts'

/** The HTTP side. */
export const API_OPTIONS = {
  host: { type: 'string', default: '127.0.0.1', sentence: 'Address to listen on; beyond loopback needs a token.' },
  port: { type: 'integer', default: 8091, min: 0, max: 65_535, sentence: 'TCP port; 0 takes any free one.' },
  token: {
    type: 'secret',
    default: null,
    absent: 'only `tokens` count, and without any no token is asked for',
    sentence: 'Bearer token that may do everything.',
  },
  tokens: {
    type: 'map',
    entryName: 'token',
    sentence: 'Tokens that may do less, by a name of your choice.',
    default: {},
    entries: {
      token: { type: 'secret', default: null, absent: 'refused', sentence: 'The bearer token itself.' },
      role: {
        type: 'choice',
        default: 'read',
        choices: API_ROLES,
        sentence:
          'What it may do, each role with all before it: look; publish and read messages; look after clients and nodes; change the cluster, and what tenants may.',
      },
      tenant: {
        type: 'string',
        default: null,
        absent: 'all tenants, and the cluster itself',
        sentence: 'The only tenant that it reaches.',
      },
    },
  },
  tls: {
    type: 'group',
    sentence: 'HTTPS in place of HTTP; changed files are read again without a restart.',
    options: {
      cert: { type: 'string', path: true, default: null, absent: 'HTTP', sentence: 'PEM file: certificate chain.' },
      key: { type: 'string', path: true, default: null, absent: 'HTTP', sentence: 'PEM file: private key.' },
    },
  },
} as const satisfies OptionTable
