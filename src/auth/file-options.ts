import type { OptionTable, OptionValues } from '../base/options/option.ts'

/** The options of `auth: file`, for the whole node or for one listener. */
export const AUTH_FILE_OPTIONS = {
  path: {
    type: 'string',
    reload: 'if-set',
    path: true,
    default: null,
    absent: "an error with `auth: 'file'`",
    sentence: 'File of user names and password hashes, maintained with `flockmq passwd`.',
  },
  acl: {
    type: 'string',
    reload: 'if-set',
    path: true,
    default: null,
    absent: 'the ACL in the users file applies; without one, users have full access within their tenant',
    sentence: 'ACL file with publish and subscribe permissions by topic filter.',
  },
  guests: {
    type: 'choice',
    default: 'none',
    choices: ['none', 'anonymous', 'unlisted'],
    sentence:
      'Clients of the default tenant that are accepted without a password check: anonymous is those without a user name, and unlisted adds every name that is not in the users file. The ACL applies to them.',
  },
} as const satisfies OptionTable

export type Guests = OptionValues<typeof AUTH_FILE_OPTIONS>['guests']

export interface AuthFiles {
  path: string | null
  acl: string | null
  guests?: Guests
}
