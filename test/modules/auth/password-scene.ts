import { setImmediate as nextTurn } from 'node:timers/promises'
import { hashPassword, parseStoredPassword } from '../../../src/auth/password.ts'
import {
  type PasswordCheck,
  PasswordChecker,
  type PasswordCheckerOptions,
} from '../../../src/auth/passwords/checker.ts'
import { until } from '../../support/wait.ts'
import { authRequest, ManualClock, metricsOf } from '../plugin/helpers.ts'

/** Returns a hash that just counts as slow. */
export function slowHash(password: string): Promise<string> {
  return hashPassword(password, { log2Cost: 7, blockSize: 8, parallel: 1 })
}

type Details = Partial<PasswordCheck> & { address?: string; clientId?: string }

/** A password checker on a simulated clock. Its refusals take 300 ms. */
export class PasswordScene {
  readonly clock: ManualClock
  readonly checker: PasswordChecker

  constructor(options: Partial<PasswordCheckerOptions> = {}, clock = new ManualClock()) {
    this.clock = clock
    this.checker = new PasswordChecker({ ...options, clock })
  }

  metric(name: string): number {
    return metricsOf(this.checker)[`flockmq_auth_${name}`]!
  }

  /** Starts a login. Its `code` is null until it has a result. */
  start(user: string, hash: string, password: string, details: Details = {}): { code: number | null } {
    const { address = '192.0.2.1', clientId = user, ...rest } = details
    const request = authRequest({ password, address, clientId })
    const stored = parseStoredPassword(hash)
    const check = { provider: 'file', tenant: 'acme', user, stored, slowestMs: 100, request, wait: undefined } as const
    const result = this.checker.check({ ...check, ...rest }, () => 0 as const)
    if (result === 0) return { code: 0 }
    const login: { code: number | null } = { code: null }
    void result.then((each) => (login.code = each !== 0 && each.result === 'refused' ? each.reasonCode : 0))
    return login
  }

  /** Returns a login's reason code after 300 ms. */
  async logIn(...login: Parameters<PasswordScene['start']>): Promise<number | null> {
    const started = this.start(...login)
    await this.elapse(300)
    return started.code
  }

  /** Lets time pass in steps. Hashes take no time. */
  async elapse(ms: number, stepMs = 25): Promise<void> {
    for (let leftMs = ms; ; leftMs -= stepMs) {
      await nextTurn()
      await until('the hashes are done', () => this.metric('hashes_running') === 0)
      if (leftMs <= 0) return
      this.clock.advance(Math.min(leftMs, stepMs))
    }
  }
}
