import { AUTH_FILE_OPTIONS } from '../auth/file-options.ts'
import { PROVIDER_NAMES } from '../auth/provider-names.ts'
import type { OptionTable } from '../base/options/option.ts'
import { LISTENER_TYPES } from '../mqtt/listener/types.ts'
import { RESUMPTION_SECONDS_MAX, TLS_VERSIONS } from '../rpc/tls/tls-policy.ts'

/** The options of one listener. */
export const LISTENER_OPTIONS = {
  enabled: { type: 'boolean', default: true, sentence: 'Whether the node opens this listener at start-up.' },
  type: {
    type: 'choice',
    default: 'tcp',
    choices: LISTENER_TYPES,
    sentence:
      'Transport of the listener. With http and https, devices publish by POST instead of MQTT (docs/applications/http-devices.md).',
  },
  host: { type: 'string', default: '127.0.0.1', sentence: 'Address to listen on; 0.0.0.0 or :: for all.' },
  ipv6Only: {
    type: 'boolean',
    default: false,
    sentence: 'Keeps the host :: from also accepting IPv4, so that another listener can have the same port for IPv4.',
  },
  port: {
    type: 'integer',
    default: null,
    absent: 'tcp 1883, tls 8883, ws 8083, wss 8084, http 8080, https 8443',
    min: 0,
    max: 65_535,
    sentence: 'TCP port; 0 picks a free one.',
  },
  path: {
    type: 'string',
    path: true,
    default: null,
    absent: '/mqtt for ws and wss',
    sentence: 'URL path of a ws or wss listener (* for any path), or socket file of a unix listener.',
  },
  backlog: {
    type: 'integer',
    default: 4096,
    min: 1,
    max: 65_535,
    unit: 'count',
    sentence: 'Length of the accept queue. The kernel may cap it (net.core.somaxconn).',
  },
  proxyProtocol: {
    type: 'choice',
    default: 'off',
    choices: ['off', 'required'],
    sentence:
      'Whether every connection must start with a PROXY protocol header (version 1 or 2). It is never auto-detected.',
  },
  connectionsMax: {
    type: 'integer',
    reload: 'always',
    default: null,
    absent: 'only mqtt.limits.connectionsMax applies',
    min: 1,
    max: 10_000_000,
    unit: 'count',
    sentence: 'Maximum concurrent connections on this listener.',
  },
  origins: {
    type: 'list',
    default: [],
    sentence:
      'Browser origins allowed to connect, such as https://example.org, or * for all. An empty list allows none on http and https. On ws and wss it allows all, but only pages of this machine if the listener is on loopback and needs no login.',
  },
  publishByGet: {
    type: 'boolean',
    default: false,
    sentence:
      'On http and https, lets `GET /TOPIC?payload=VALUE` publish, and a query log in. Anything that fetches such a URL publishes, also a link preview.',
  },
  trustedProxies: {
    type: 'list',
    default: [],
    sentence:
      'IP addresses or CIDR ranges of the proxies that are trusted for X-Forwarded-For (on ws, wss, http and https) and for `tls.fromProxy`.',
  },
  auth: {
    type: 'string',
    equalOn: ['mqtt'],
    path: true,
    default: null,
    absent: 'plugins.auth applies',
    keywords: PROVIDER_NAMES,
    combinable: true,
    sentence:
      "Authentication and authorization provider of this listener: 'none', 'builtin', 'file', 'jwt', 'http', 'postgres', a list such as [builtin, jwt], or a module. Its options are under `plugins`.",
  },
  clientIdFromUser: {
    type: 'boolean',
    equalOn: ['mqtt'],
    default: false,
    sentence: 'Replaces each client id with the name of the user, without its tenant. Anonymous clients are refused.',
  },
  authFile: {
    type: 'group',
    equalOn: ['mqtt'],
    sentence:
      "This listener's own options of `auth: 'file'`. If `path` is set, they replace all of `plugins.authFile`.",
    options: { ...AUTH_FILE_OPTIONS, path: { ...AUTH_FILE_OPTIONS.path, absent: 'plugins.authFile applies' } },
  },
  tls: {
    type: 'group',
    sentence:
      'Certificates and protocol settings of a tls, wss or https listener. Changed files are reloaded without a restart.',
    options: {
      cert: {
        type: 'string',
        reload: 'if-set',
        path: true,
        default: null,
        absent: 'required for tls, wss and https',
        sentence: 'PEM file: certificate chain.',
      },
      chain: {
        type: 'string',
        reload: 'if-set',
        path: true,
        default: null,
        absent: 'cert holds the whole chain',
        sentence: 'PEM file: CA certificates that complete a single certificate in `cert`. They are sent, not trusted.',
      },
      key: {
        type: 'string',
        reload: 'if-set',
        path: true,
        default: null,
        absent: 'required for tls, wss and https',
        sentence: 'PEM file: private key.',
      },
      ca: {
        type: 'string',
        reload: 'if-set',
        path: true,
        default: null,
        absent: 'the public CAs that Node.js includes',
        sentence: 'PEM file: CA certificates that sign client certificates.',
      },
      tenantCas: {
        type: 'mapping',
        reload: 'always',
        path: true,
        default: null,
        absent: 'no CA is bound to a tenant',
        sentence:
          'Further PEM files of CAs, as `TENANT: FILE`. Their client certificates are valid only in that tenant.',
      },
      crl: {
        type: 'string',
        equalOn: ['mqtt'],
        reload: 'if-set',
        path: true,
        default: null,
        absent: 'revocation is not checked',
        sentence:
          'PEM or DER file: a revocation list from each CA that issues client certificates. Revoked clients are refused and disconnected.',
      },
      requireClientCert: {
        type: 'boolean',
        equalOn: ['mqtt'],
        default: false,
        sentence: 'Rejects clients without a certificate signed by `ca` or `tenantCas`.',
      },
      tenantFromCert: {
        type: 'choice',
        equalOn: ['mqtt'],
        default: 'none',
        choices: ['none', 'cn', 'o', 'ou'],
        sentence: "Field of the client certificate's subject that names the tenant.",
      },
      userFromCert: {
        type: 'choice',
        equalOn: ['mqtt'],
        default: 'none',
        choices: ['none', 'cn', 'o', 'ou'],
        sentence:
          "Field of the client certificate's subject that names the user. The certificate then authenticates the client, and no password is checked.",
      },
      roleFromCert: {
        type: 'choice',
        equalOn: ['mqtt'],
        default: 'none',
        choices: ['none', 'cn', 'o', 'ou'],
        sentence:
          "Field of the client certificate's subject that names a user role. With auth 'builtin', the client then needs no stored user.",
      },
      certRole: {
        type: 'string',
        equalOn: ['mqtt'],
        default: null,
        absent: 'such clients are refused',
        sentence:
          'User role of the clients that have a certificate, but neither a stored user nor a user role by `roleFromCert`.',
      },
      clientIdFromCert: {
        type: 'choice',
        equalOn: ['mqtt'],
        default: 'none',
        choices: ['none', 'cn', 'o', 'ou'],
        sentence: "Field of the client certificate's subject that replaces the client id.",
      },
      fromProxy: {
        type: 'choice',
        default: 'off',
        choices: ['off', 'cn', 'fields'],
        sentence:
          'Takes client certificates from the PROXY v2 header of `trustedProxies`, which end TLS: the common name, or further fields too (docs/operations/proxies.md).',
      },
      minVersion: {
        type: 'choice',
        default: 'TLSv1.2',
        choices: TLS_VERSIONS,
        sentence: 'Oldest TLS version to accept. Below TLSv1.2, `ciphers` must include @SECLEVEL=0.',
      },
      maxVersion: { type: 'choice', default: 'TLSv1.3', choices: TLS_VERSIONS, sentence: 'Newest TLS version to use.' },
      ciphers: {
        type: 'string',
        default: null,
        absent: 'the ciphers and the security level of Node.js',
        sentence: 'OpenSSL cipher list in order of preference, such as HIGH:@SECLEVEL=1 for old devices.',
      },
      recordBytesMax: {
        type: 'integer',
        default: null,
        absent: '1920, or 16KiB for a client with a full-size TLS library',
        min: 512,
        max: 16_384,
        unit: 'bytes',
        sentence: 'Maximum data in a TLS record to a client.',
      },
      resumptionSeconds: {
        type: 'integer',
        default: RESUMPTION_SECONDS_MAX,
        min: 0,
        max: RESUMPTION_SECONDS_MAX,
        unit: 'seconds',
        sentence: 'How long after a full handshake a client can resume its TLS session; 0 disables session tickets.',
      },
    },
  },
} as const satisfies OptionTable
