import { MemoryAccount } from '../../../../src/mqtt/memory/account.ts'
import { MemoryBudget } from '../../../../src/mqtt/memory/budget.ts'

/** Returns an account of a budget that has no limit. */
export const unlimitedAccount = (): MemoryAccount => new MemoryAccount(new MemoryBudget(), 'output')
