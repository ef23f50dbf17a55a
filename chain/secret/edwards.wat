;; Adds up many points of Edwards25519. `edwards.py` expands the formulas in square brackets and declares their locals.
;;
;; Points have two representations. A running sum uses the extended coordinates x, y, z, t (Hisil et al. 2008).
;; A point that is about to be added uses the "ready" form: plus = y + x, minus = y - x, product = 2d t, double = 2z.
;; Decoded points have z = 1. They are marked by -1 in the first word of `double`, and $add then skips a multiplication.
;; All parameters are memory addresses or counts. A count must not be 0.
(module
(memory (export "memory") PAGES)
(global $point i32 (i32.const 160))    ;; bytes
(global $ready i32 (i32.const 1024))   ;; the addresses of three temporary points
(global $total i32 (i32.const 1184))
(global $other i32 (i32.const 1344))
(global $buckets i32 (i32.const 4096)) ;; the address of 256 buckets, one per byte value
(data (i32.const 0) "\ed\d3\f5\5c\1a\63\12\58\d6\9c\f7\a2\de\f9\de\14\00\00\00\00\00\00\00\00\00\00\00\00\00\00\00\10")
(data (i32.const 32) "\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff\ff")

(func $clear (param $p i32)
  (memory.fill (local.get $p) (i32.const 0) (global.get $point))
  (i64.store offset=40 (local.get $p) (i64.const 1))
  (i64.store offset=80 (local.get $p) (i64.const 1)))

(func $add (param $p i32) (param $q i32) LOCALS
  [a = p.y - p.x    a = a * q.minus    b = p.y + p.x    b = b * q.plus    c = p.t * q.product    d = p.z + p.z]
  (if (i64.ge_s (i64.load offset=120 (local.get $q)) (i64.const 0)) (then [d = p.z * q.double]))
  [e = b - a    f = d - c    g = d + c    h = b + a    p.x = e * f    p.y = g * h    p.t = e * h    p.z = f * g])

(func $double (param $p i32) LOCALS
  [a = p.x ^ 1    b = p.y ^ 1    c = p.z ^ 1    c = c + c    h = a + b    e = p.x + p.y    e = e ^ 1    e = h - e
   g = a - b    f = c + g    p.x = e * f    p.y = g * h    p.t = e * h    p.z = f * g])

(func $prepare (param $q i32) (param $p i32) LOCALS
  [q.plus = p.y + p.x    q.minus = p.y - p.x    q.product = p.t * 2D    q.double = p.z + p.z])

;; Whether 32 bytes are the number 1, little-endian.
(func $is_one (param $p i32) (result i32)
  (i64.eqz (i64.or (i64.or (i64.xor (i64.load (local.get $p)) (i64.const 1)) (i64.load offset=8 (local.get $p)))
                   (i64.or (i64.load offset=16 (local.get $p)) (i64.load offset=24 (local.get $p))))))

(func $is_identity (param $p i32) (result i32) LOCALS
  [a = p.y - p.z] (i32.and [p.x is 0] [a is 0]))

;; Decode 32 bytes into a point (RFC 8032, 5.1.3) in the "ready" form that $add takes. Returns 0 if not on the curve.
;; If x is 0, only the canonical encoding of the identity is accepted. If x is not 0, a non-canonical encoding may pass
;; here. Such an encoding always gives a point outside the prime-order subgroup, so the subgroup check refuses it later.
;; With x² = u / v, the root x is u v³ (u v⁷)^((p - 5) / 8), multiplied by the square root of -1 if necessary.
(func $decode_one (param $from i32) (param $q i32) (result i32) LOCALS
  (local.set $y0 (i64.and (i64.load (local.get $from)) (i64.const 0x7ffffffffffff)))
  (local.set $y1 (i64.and (i64.shr_u (i64.load offset=6 (local.get $from)) (i64.const 3)) (i64.const 0x7ffffffffffff)))
  (local.set $y2 (i64.and (i64.shr_u (i64.load offset=12 (local.get $from)) (i64.const 6)) (i64.const 0x7ffffffffffff)))
  (local.set $y3 (i64.and (i64.shr_u (i64.load offset=19 (local.get $from)) (i64.const 1)) (i64.const 0x7ffffffffffff)))
  (local.set $y4 (i64.and (i64.shr_u (i64.load offset=24 (local.get $from)) (i64.const 12)) (i64.const 0x7ffffffffffff)))
  [s = y ^ 1    u = s - ONE    v = s * D    v = v + ONE    t = v ^ 1    t = t * v    w = t ^ 1    w = w * v    w = w * u
   a = w ^ 1    b = a ^ 2    b = b * w    a = a * b    a = a ^ 1    a = a * b    b = a ^ 5    a = a * b
   b = a ^ 10    b = b * a    c = b ^ 20    c = c * b    b = c ^ 10    a = a * b    b = a ^ 50    b = b * a
   c = b ^ 100    c = c * b    b = c ^ 50    a = a * b    a = a ^ 2    a = a * w
   x = a * t    x = x * u    w = x ^ 1    w = w * v    a = u - w    b = u + w]
  (if (i32.eqz [a is 0]) (then
    (if (i32.eqz [b is 0]) (then (return (i32.const 0))))
    [x = x * ROOT]))
  [x = x % P]
  (if [x is 0] (then (if (i32.eqz (call $is_one (local.get $from))) (then (return (i32.const 0))))))
  (if (i32.ne (i32.and (i32.wrap_i64 (local.get $x0)) (i32.const 1))
              (i32.shr_u (i32.load8_u offset=31 (local.get $from)) (i32.const 7)))
    (then [x = ZERO - x]))
  [q.plus = y + x    q.minus = y - x    a = x * y    q.product = a * 2D]
  (i64.store offset=120 (local.get $q) (i64.const -1))
  (i32.const 1))

(func (export "decode") (param $from i32) (param $to i32) (param $count i32) (result i32)
  (loop $next
    (if (i32.eqz (call $decode_one (local.get $from) (local.get $to))) (then (return (i32.const 0))))
    (local.set $from (i32.add (local.get $from) (i32.const 32)))
    (local.set $to (i32.add (local.get $to) (global.get $point)))
    (br_if $next (local.tee $count (i32.sub (local.get $count) (i32.const 1)))))
  (i32.const 1))

(func $bucket (param $value i32) (result i32)
  (i32.add (global.get $buckets) (i32.mul (local.get $value) (global.get $point))))

;; For each bit position, add up the points whose scalar has that bit set. Each scalar has `size` bytes.
;; This is the bucket method: one byte of the scalar selects a bucket, and the point is added to that bucket. The buckets
;; are then combined into eight sums, one per bit. Both the points and the sums are in the "ready" form (see the top).
(func (export "sum_by_bits") (param $points i32) (param $scalars i32) (param $count i32) (param $size i32) (param $to i32)
  (local $byte i32) (local $i i32) (local $p i32) (local $scalar i32) (local $bit i32) (local $value i32)
  (loop $next_byte
    (local.set $i (i32.const 256))
    (loop $next
      (local.set $i (i32.sub (local.get $i) (i32.const 1)))
      (call $clear (call $bucket (local.get $i)))
      (br_if $next (local.get $i)))
    (local.set $i (local.get $count))
    (local.set $p (local.get $points))
    (local.set $scalar (i32.add (local.get $scalars) (local.get $byte)))
    (loop $next
      (if (local.tee $value (i32.load8_u (local.get $scalar)))
        (then (call $add (call $bucket (local.get $value)) (local.get $p))))
      (local.set $p (i32.add (local.get $p) (global.get $point)))
      (local.set $scalar (i32.add (local.get $scalar) (local.get $size)))
      (br_if $next (local.tee $i (i32.sub (local.get $i) (i32.const 1)))))
    (local.set $bit (i32.const 128))
    (loop $next_bit ;; highest bit first: sum the upper half of the buckets, then merge it into the lower half
      (call $clear (global.get $total))
      (local.set $i (local.get $bit))
      (loop $next
        (local.set $i (i32.sub (local.get $i) (i32.const 1)))
        (call $prepare (global.get $ready) (call $bucket (i32.add (local.get $bit) (local.get $i))))
        (call $add (global.get $total) (global.get $ready))
        (call $add (call $bucket (local.get $i)) (global.get $ready))
        (br_if $next (local.get $i)))
      (call $prepare (i32.add (local.get $to) (i32.mul (global.get $point) (i32.ctz (local.get $bit)))) (global.get $total))
      (br_if $next_bit (local.tee $bit (i32.shr_u (local.get $bit) (i32.const 1)))))
    (local.set $to (i32.add (local.get $to) (i32.mul (global.get $point) (i32.const 8))))
    (br_if $next_byte (i32.lt_u (local.tee $byte (i32.add (local.get $byte) (i32.const 1))) (local.get $size)))))

;; Compute a weighted sum of points: if bit i of the number at `bits` is set, add 2^i times point i.
;; The points are `step` bytes apart.
(func $weigh (param $points i32) (param $step i32) (param $bits i32) (param $count i32) (param $to i32)
  (call $clear (local.get $to))
  (loop $next
    (local.set $count (i32.sub (local.get $count) (i32.const 1)))
    (call $double (local.get $to))
    (if (i32.and (i32.const 1) (i32.shr_u
          (i32.load8_u (i32.add (local.get $bits) (i32.shr_u (local.get $count) (i32.const 3))))
          (i32.and (local.get $count) (i32.const 7))))
      (then (call $add (local.get $to) (i32.add (local.get $points) (i32.mul (local.get $count) (local.get $step))))))
    (br_if $next (local.get $count))))

;; Add up each column of a table of points. The table is stored row by row, and has `count` points in the "ready" form.
;; The column sums fill the memory from `to` up to `end`.
(func (export "add_up") (param $p i32) (param $count i32) (param $to i32) (param $end i32) (local $sum i32)
  (local.set $sum (local.get $end))
  (loop $next
    (call $clear (local.tee $sum (i32.sub (local.get $sum) (global.get $point))))
    (br_if $next (i32.gt_u (local.get $sum) (local.get $to))))
  (loop $next
    (call $add (local.get $sum) (local.get $p))
    (local.set $p (i32.add (local.get $p) (global.get $point)))
    (if (i32.eq (local.tee $sum (i32.add (local.get $sum) (global.get $point))) (local.get $end))
      (then (local.set $sum (local.get $to))))
    (br_if $next (local.tee $count (i32.sub (local.get $count) (i32.const 1))))))

;; `left` and `right` are results of sum_by_bits: each is a list with one point for every bit position i.
;; Multiply each point by 2^i, and add up all the products. Returns whether the total is the identity.
(func (export "is_zero_sum") (param $left i32) (param $left_bits i32) (param $right i32) (param $right_bits i32) (result i32)
  (call $weigh (local.get $left) (global.get $point) (i32.const 32) (local.get $left_bits) (global.get $total))
  (call $weigh (local.get $right) (global.get $point) (i32.const 32) (local.get $right_bits) (global.get $other))
  (call $prepare (global.get $ready) (global.get $other))
  (call $add (global.get $total) (global.get $ready))
  (call $is_identity (global.get $total)))

;; Whether all points are in the prime-order subgroup: multiplying each by the subgroup's order must give the identity.
(func (export "in_subgroup") (param $p i32) (param $count i32) (result i32)
  (loop $next
    (call $weigh (local.get $p) (i32.const 0) (i32.const 0) (i32.const 253) (global.get $total))
    (if (i32.eqz (call $is_identity (global.get $total))) (then (return (i32.const 0))))
    (local.set $p (i32.add (local.get $p) (global.get $point)))
    (br_if $next (local.tee $count (i32.sub (local.get $count) (i32.const 1)))))
  (i32.const 1)))
