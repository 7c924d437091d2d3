/** The only inputs whose meaning may differ from that in a release, because the old result was wrong or unsafe. */
import { RELEASES, type Release } from '../release.ts'
import { type Kind, REFUSED } from './readers.ts'

interface Correction {
  /** A text from the item of CHANGELOG.md or docs/operations/upgrading.md that tells users about it. */
  documented: string
  releases: readonly Release[]
  kinds: readonly Kind[]
  /** Matches the subject and the value, with a space between them. */
  input: RegExp
  isRight(today: unknown, before: unknown): boolean
}

const PREVIOUS = RELEASES.at(-1)!
const isRefused = (today: unknown) => today === REFUSED

export const CORRECTIONS: readonly Correction[] = [
  {
    documented: '`verify-ca` without `tls.ca` also verifies the host name',
    releases: ['fa4c17ad'],
    kinds: ['postgres'],
    input: /^default sslmode=verify-ca/,
    isRight: (today) => today === 'name',
  },
  {
    documented: 'A repeated `sslmode`',
    releases: ['fa4c17ad'],
    kinds: ['postgres'],
    input: /sslmode.*sslmode/,
    isRight: (today) => today === 'name',
  },
  {
    documented: '`verify-ca` or `verify-full` with `tls.verify: false` is refused',
    releases: ['fa4c17ad'],
    kinds: ['postgres'],
    input: /unverified .*sslmode=verify/,
    isRight: isRefused,
  },
  {
    documented: '`require` with `tls.ca` always verifies the certificate',
    releases: ['fa4c17ad'],
    kinds: ['postgres'],
    input: /^ca unverified sslmode=require/,
    isRight: (today) => today === 'chain',
  },
  {
    documented: '`sslaccept=strict` now requires verified TLS',
    releases: ['68417114'],
    kinds: ['postgres'],
    input: /sslaccept/,
    isRight: (today, before) => before !== 'name' && (today === 'name' || isRefused(today)),
  },
  {
    documented: 'A PostgreSQL URL without `sslmode` uses TLS',
    releases: RELEASES.slice(RELEASES.indexOf('fa4c17ad')),
    kinds: ['postgres'],
    input: /^default (?!.*sslmode=(?!prefer))/,
    isRight: (today, before) => before === 'plain' && today === 'nothing',
  },
  {
    documented: 'A stream has no size limit',
    releases: [PREVIOUS],
    kinds: ['config', 'reload'],
    input: /retentionBytes ~?$/,
    isRight: (today) => today === null,
  },
  {
    documented: "A connector's backlog has no limit",
    releases: [PREVIOUS],
    kinds: ['config', 'reload'],
    input: /backlog\.(messages|bytes)Max ~?$/,
    isRight: (today) => today === 10 ** 9 || today === 2 ** 40,
  },
  {
    documented: 'The configuration refuses ambiguous values',
    releases: [PREVIOUS],
    kinds: ['config', 'reload'],
    input: / (\d+\.000\D*|[\d._]+Mb|"86\.400")$|(Ms|Seconds\w*) [\d._]+M$|essagesMax [\d._]+m$/,
    isRight: isRefused,
  },
  {
    documented: 'must come to a whole number',
    releases: [PREVIOUS],
    kinds: ['config', 'reload'],
    input: /(retention|queue|backlog)\S* 1\.100(Mi|GiB|Ki)$|(Expiry|Retention)Seconds\w* 1\.(125m|1(00|25)m?s)$/,
    isRight: isRefused,
  },
]
