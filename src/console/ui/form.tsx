import { type ComponentChildren, createContext, type VNode } from 'preact'
import { useContext, useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { findStray, findStrayInFilter, findStrayInPattern } from '../../domain/stray-characters.ts'
import { ApiError } from '../api/index.ts'
import { withLabel } from '../wording.ts'
import { Icon } from './icon.tsx'
import { Notice } from './states.tsx'
import { Text, visible } from './text.tsx'

const SEARCH_DELAY_MS = 250
/** The HTTP statuses with which the API rejects what a user has entered. */
const INPUT_STATUSES = [400, 404, 409, 413]
const NO_FIELD = ''

interface FieldProps<Value> {
  label: string
  /** Shows the label only to screen readers, as in a toolbar. */
  hideLabel?: boolean
  hint?: ComponentChildren
  value: Value
  onChange(value: Value): void
  disabled?: boolean
  /**
   * Matches the errors of the enclosing form that are about this field, which then shows them. See also {@link naming}.
   */
  errors?: RegExp
  /** An error to show beside the field, whether or not it is in a form. */
  error?: string | null | undefined
}

/** The pattern of the errors that name a field of an API request: `"qos" must be`, or `tls.key: must be`. */
export function naming(key: string): RegExp {
  const name = key.replaceAll(/[^\w]/g, '\\$&')
  return new RegExp(`"${name}(\\.\\d+)?"|(^|: )${name}(\\.\\d+)?: `)
}

interface FormErrors {
  /** The error pattern of each mounted field, by its id. */
  patterns: Map<string, RegExp>
  byField: ReadonlyMap<string, string>
  dismiss(id: string): void
}

const FormContext = createContext<FormErrors | null>(null)

/** Registers a field with its form. Returns the field's error, and the attributes and change handler of its input. */
function useField<Value>(props: FieldProps<Value>) {
  const id = useId()
  const form = useContext(FormContext)
  useLayoutEffect(() => {
    if (props.errors !== undefined) form?.patterns.set(id, props.errors)
    return () => void form?.patterns.delete(id)
  })
  const claimed = form?.byField.get(id)?.replaceAll(/.+/g, (line) => withLabel(line, props.label))
  const error = props.error ?? claimed ?? null
  const described = [error !== null && `${id}-error`, props.hint && `${id}-hint`].filter(Boolean).join(' ')
  const attributes = { id, 'aria-invalid': error !== null || undefined, 'aria-describedby': described || undefined }
  const onChange = (value: Value) => {
    form?.dismiss(id)
    props.onChange(value)
  }
  return { id, error, attributes, onChange }
}

export function FieldError({ id, error }: { id: string; error: string | null }): VNode | null {
  if (error === null) return null
  return (
    <small id={`${id}-error`} class="field-error" role="alert">
      <Text multiline value={error} max={1000} />
    </small>
  )
}

interface InputProps extends FieldProps<string> {
  type?: 'text' | 'password' | 'number' | 'date' | 'time'
  placeholder?: string
  required?: boolean
  mono?: boolean
  min?: number
  max?: number
  /** If set, the input is a multi-line text area with this many rows. */
  rows?: number
  /** Autocomplete suggestions that the browser shows while the user types. */
  suggestions?: readonly string[]
  /**
   * Set if the field holds a name or topic, or topic filters or the patterns of a rule, one per line. If the text looks mistyped,
   * the form cannot be submitted until the user corrects or confirms it.
   */
  holds?: 'name' | 'filters' | 'patterns'
  /** A further reason to doubt the text, which the user must confirm in the same way. */
  doubt?: string | false
}

function Field(props: {
  id: string
  error: string | null
  of: Omit<FieldProps<unknown>, 'onChange'>
  children: ComponentChildren
}): VNode {
  const { label, hideLabel, hint } = props.of
  return (
    <div class="field">
      <label for={props.id} class={hideLabel ? 'sr-only' : undefined}>
        {label}
      </label>
      {props.children}
      <FieldError id={props.id} error={props.error} />
      {hint && <small id={`${props.id}-hint`}>{hint}</small>}
    </div>
  )
}

export function TextField(props: InputProps): VNode {
  const { value, type = 'text', placeholder, required, disabled, min, max, rows, suggestions } = props
  // The value of a half-typed date or time is empty, and causes no input event.
  const [isIncomplete, setIncomplete] = useState(false)
  const check = (event: Event) => setIncomplete((event.target as HTMLInputElement).validity.badInput)
  const incomplete = isIncomplete && value === '' ? `Complete this ${type}, or clear it.` : null
  const { id, error, attributes, onChange } = useField({ ...props, error: incomplete ?? props.error })
  const [confirmed, setConfirmed] = useState<string | null>(null)
  const warning = warningOf(props)
  useLayoutEffect(() => {
    const input = document.getElementById(id) as HTMLInputElement | null
    input?.setCustomValidity(
      warning === null || warning === confirmed ? '' : `${warning} Correct it, or keep it as typed.`,
    )
  }, [id, warning, confirmed])
  const shared = {
    ...attributes,
    value,
    placeholder,
    required,
    disabled,
    class: props.mono ? 'mono' : undefined,
    spellcheck: false,
    autocomplete: type === 'password' ? 'new-password' : 'off',
    autocapitalize: 'off',
    onKeyUp: check,
    onBlur: check,
    onInput: (event: Event) => onChange((event.target as HTMLInputElement).value),
  } as const
  const step = type === 'time' ? 1 : undefined
  const kind = { type, min, max, step, list: suggestions && `${id}-list` } as object
  return (
    <Field id={id} error={error} of={props}>
      {rows === undefined ? <input {...shared} {...kind} /> : <textarea {...shared} rows={rows} />}
      {warning !== null && (
        <Notice tone="warn">
          {warning}
          <Checkbox
            label="Keep as typed"
            value={warning === confirmed}
            onChange={(isKept) => setConfirmed(isKept ? warning : null)}
          />
        </Notice>
      )}
      {suggestions && (
        <datalist id={`${id}-list`}>
          {suggestions.map((each) => (
            <option key={each} value={each} />
          ))}
        </datalist>
      )}
    </Field>
  )
}

function warningOf({ holds, value, doubt }: InputProps): string | null {
  if (doubt) return doubt
  if (holds === undefined) return null
  const find = { name: findStray, filters: findStrayInFilter, patterns: findStrayInPattern }[holds]
  const warnings = value.split('\n').flatMap((line) => {
    const problem = find(line)
    return problem === null ? [] : `"${visible(line.slice(0, 100))}" ${problem}.`
  })
  return warnings.join(' ') || null
}

interface SelectProps<Value extends string> extends FieldProps<Value> {
  /** The choices of the drop-down list. Each is either a plain value or a `[value, label]` pair. */
  options: readonly (Value | readonly [Value, string])[]
}

export function Select<Value extends string>(props: SelectProps<Value>): VNode {
  const { id, error, attributes, onChange } = useField(props)
  return (
    <Field id={id} error={error} of={props}>
      <select
        {...attributes}
        value={props.value}
        disabled={props.disabled}
        onChange={(event) => onChange(event.currentTarget.value as Value)}
      >
        {props.options.map((option) => {
          const [value, label] = typeof option === 'string' ? [option, option] : option
          return (
            <option key={value} value={value}>
              {visible(label)}
            </option>
          )
        })}
      </select>
    </Field>
  )
}

export function Checkbox(props: FieldProps<boolean>): VNode {
  const { label, hint, value, disabled } = props
  const { id, error, onChange } = useField(props)
  return (
    <label class="checkbox">
      <input
        id={id}
        type="checkbox"
        aria-invalid={error !== null || undefined}
        checked={value}
        disabled={disabled}
        onChange={(e) => onChange(e.currentTarget.checked)}
      />
      <span>
        {label}
        <FieldError id={id} error={error} />
        {hint && <small>{hint}</small>}
      </span>
    </label>
  )
}

/** A choice between a few views of the same data, as a row of buttons. */
export function Segmented<Value extends string>({ label, value, onChange, options }: SelectProps<Value>): VNode {
  return (
    <fieldset class="segmented" aria-label={label}>
      {options.map((option) => {
        const [each, text] = typeof option === 'string' ? [option, option] : option
        return (
          <button key={each} type="button" aria-pressed={each === value} onClick={() => onChange(each)}>
            {text}
          </button>
        )
      })}
    </fieldset>
  )
}

/** A search box that reports its text once the user stops typing. */
export function SearchField({ label, value, onChange, placeholder = label }: InputProps): VNode {
  const [draft, setDraft] = useState<string | null>(null)
  const timer = useRef<number | undefined>(undefined)
  useEffect(() => () => clearTimeout(timer.current), [])
  const type = (text: string) => {
    setDraft(text)
    clearTimeout(timer.current)
    timer.current = window.setTimeout(() => {
      onChange(text)
      setDraft(null)
    }, SEARCH_DELAY_MS)
  }
  return (
    <div class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={placeholder}
        spellcheck={false}
        value={draft ?? value}
        onInput={(event) => type(event.currentTarget.value)}
      />
    </div>
  )
}

interface FormProps {
  /** Called when the form is submitted. If it fails, the form shows the error and keeps what the user has entered. */
  onSubmit(): unknown
  /** The error of an action that the form's owner runs itself. It is shown like that of a submit. */
  error?: Error | null
  /** The buttons that are shown below the form's fields. */
  footer?: ComponentChildren
  children?: ComponentChildren
}

/**
 * A form that ignores further submits while one is pending. Each line of an error is shown beside the first field
 * that claims it, until that field changes. Other lines are shown above the buttons.
 */
export function Form({ onSubmit, error = null, footer, children }: FormProps): VNode {
  const [isBusy, setBusy] = useState(false)
  const patterns = useRef(new Map<string, RegExp>()).current
  const [byField, setByField] = useState<ReadonlyMap<string, string>>(new Map())
  const show = (cause: Error | null) => {
    const placed = placeError(cause, patterns)
    setByField(placed)
    const input = document.getElementById([...placed.keys()].find((id) => id !== NO_FIELD) ?? NO_FIELD)
    input?.closest('details')?.setAttribute('open', '')
    input?.focus()
  }
  useLayoutEffect(() => show(error), [error])
  const submit = async (event: Event) => {
    event.preventDefault()
    if (isBusy) return
    setBusy(true)
    show(null)
    try {
      await onSubmit()
    } catch (cause) {
      show(cause as Error)
    }
    setBusy(false)
  }
  const dismiss = (id: string) => {
    if (byField.has(id)) setByField(new Map([...byField].filter(([each]) => each !== id)))
  }
  const general = byField.get(NO_FIELD)
  const form = useRef<HTMLFormElement>(null)
  // In a tall form, the error would be below the window. An error of a field gets the focus instead.
  useLayoutEffect(() => {
    if (general !== undefined && byField.size === 1)
      form.current!.lastElementChild!.scrollIntoView({ block: 'nearest' })
  }, [general])
  return (
    <form ref={form} class="stack" aria-busy={isBusy} onSubmit={submit}>
      <FormContext.Provider value={{ patterns, byField, dismiss }}>{children}</FormContext.Provider>
      {general !== undefined && (
        <Notice tone="bad">
          <Text multiline value={general} max={4000} />
        </Notice>
      )}
      {footer && <div class="row form-footer">{footer}</div>}
    </form>
  )
}

/** Returns the lines of an error by the id of their field. A failure of the node or the network is about no field. */
function placeError(error: Error | null, patterns: ReadonlyMap<string, RegExp>): Map<string, string> {
  const placed = new Map<string, string>()
  const fields = error instanceof ApiError && !INPUT_STATUSES.includes(error.status) ? [] : [...patterns]
  for (const line of error?.message.split('\n') ?? []) {
    const id = fields.find(([, pattern]) => pattern.test(line))?.[0] ?? NO_FIELD
    placed.set(id, placed.has(id) ? `${placed.get(id)}\n${line}` : line)
  }
  return placed
}
