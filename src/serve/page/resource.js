// Reads data in the background, so that one slow or failed request never keeps the rest of the page from updating.

const RETRY_AFTER_MS = 2000;

/** Gets the event `change` whenever a read has ended. */
export const resources = new EventTarget();

/** @template T */
export class Resource {
  /** @type {T | undefined} */
  value;
  /** @type {unknown} The error of the last read, if it failed. */
  error;

  /** @type {string | undefined} */
  #id;
  /** @type {string | undefined} */
  #version;
  #failedAt = 0;
  /** @type {Promise<T> | undefined} */
  #reading;

  /**
   * Returns the latest value for `id`, and starts a read unless that value is of this `version`.
   * @param {string} id
   * @param {string} version
   * @param {() => Promise<T>} read
   * @returns {T | undefined}
   */
  get(id, version, read) {
    if (id !== this.#id) {
      this.#id = id;
      this.#version = undefined;
      this.#reading = undefined;
      this.value = undefined;
      this.error = undefined;
    }

    const isDue = this.error ? performance.now() - this.#failedAt > RETRY_AFTER_MS : version !== this.#version;
    if (isDue && !this.#reading) this.#finish(read(), version);
    return this.value;
  }

  async #finish(/** @type {Promise<T>} */ reading, /** @type {string} */ version) {
    this.#reading = reading;
    const [result] = await Promise.allSettled([reading]);
    if (this.#reading !== reading) return;

    this.#reading = undefined;
    if (result.status === 'fulfilled') {
      this.value = result.value;
      this.error = undefined;
      this.#version = version;
    } else {
      this.error = result.reason;
      this.#failedAt = performance.now();
    }
    resources.dispatchEvent(new Event('change'));
  }
}
