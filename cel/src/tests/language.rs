//! Literals, operators, standard functions and macros.

use super::{check, check_with, run, run_in};
use crate::Environment;

#[test]
fn literals_are_decoded() {
    check(
        r#"
        0x1F == 31 && 0xAu == 10u && .5 == 5e-1 && -9223372036854775808 < 0
        '\x41\101\u0041\U00000041' => AAAA
        r'\d' + """a"b""" + '''c''' => \da"bc
        size('\xff') == 1 && size(b'\xff') == 1 && size(b'ÿ') == 2 && br'\n' == b'\\n'
        [1, 2,] == [1, 2] && {'a': 1,} == {'a': 1} // a comment
        {'a': 1, 'a': 2}.a == 2 && {1: 'x', 1: 'y'}[1] == 'y'
        {[1]: 2}.size() => unsupported key type: list
        "#,
    );
    assert_eq!(run("'''a\r\nb'''"), "a\nb");
}

#[test]
fn arithmetic_has_precedence_and_never_wraps() {
    check(
        "
        2 + 3 * 4 - 10 / 3 % 2 => 13
        10 - 3 - 2 => 5
        --4 - -4 => 8
        true || false && false
        false ? 1 : true ? 2 : 3 => 2
        9223372036854775807 + 1 => integer overflow
        -9223372036854775808 / -1 => integer overflow
        -(-9223372036854775808) => integer overflow
        3u - 4u => unsigned integer overflow
        7 / 0 => division by zero
        7 % 0 => modulus by zero
        -7.0 / 0.0 => -Inf
        [1] + [2, 3] + [] + [4] == [1, 2, 3, 4] && b'a' + b'b' == b'ab'
        ",
    );
}

#[test]
fn numbers_compare_across_types() {
    check(
        "
        2 < 2.5 && 3u > -3 && 18446744073709551615u > 9223372036854775807
        dyn(2) == 2.0 && dyn(2u) in [1, 2] && {2u: 'x'}[dyn(2.0)] == 'x' && [7, 8][dyn(1u)] == 8
        dyn('2') != 2 && dyn(null) != 0 && 0.0 / 0.0 != 0.0 / 0.0
        0.0 / 0.0 < 1.0 => NaN values cannot be ordered
        dyn('2') < 3 => no such overload
        dyn('2') * 3 => no such overload
        dyn([2]) < 3 => no such overload: _<_
        int(dyn([2])) => no such overload: int(list)
        ",
    );
}

#[test]
fn a_decisive_term_absorbs_errors_on_either_side() {
    check(
        "
        1 / 0 == 1 || true
        1 / 0 == 1 && true && false => false
        false || 1 / 0 == 1 || 1 % 0 == 1 => division by zero
        [0, 5].all(x, 10 / x == 3) => false
        [0, 5].exists(x, 10 / x == 2)
        [0, 5].all(x, 10 / x == 2) => division by zero
        [5, 0].exists_one(x, 10 / x == 2) => division by zero
        ",
    );
}

#[test]
fn values_convert() {
    check(
        "
        int('-12') + int(2.9) + int(3u) => -7
        int(1e19) => integer overflow
        uint(-1) => unsigned integer overflow
        int('1.5') => type conversion error from 'string' to 'int'
        double('1e999') => type conversion error from 'string' to 'double'
        [string(123456.0), string(1234567.0), string(0.00001)] == ['123456', '1.234567e+06', '1e-05']
        bool('T') && !bool('0') && string(bytes('é')) == 'é'
        string(b'\\xff') => invalid UTF-8 in bytes, cannot convert to string
        type(1) == int && type([1]) == list && type(null) == null_type && type(int) == type
        'héllo'.size() == 5 && 'héllo'.contains('él') && 'ab'.startsWith('a') && !'ab'.endsWith('a')
        ",
    );
}

#[test]
fn times_follow_the_calendar() {
    check(
        "
        timestamp('2024-02-28T23:30:00.25-01:00') + duration('1h') => 2024-02-29T00:30:00.25-01:00
        timestamp('2024-03-01T00:00:00Z') - timestamp('2024-02-28T00:00:00Z') => 172800s
        timestamp('9999-12-31T23:59:59Z') => 9999-12-31T23:59:59Z
        timestamp('9999-12-31T23:59:59Z') + duration('1s') => timestamp overflow
        timestamp('2024-07-01T22:30:00Z').getHours('Europe/Berlin') => 0
        timestamp('2024-07-01T22:30:00Z').getMinutes('-00:45') => 45
        timestamp('2024-07-01T22:30:00Z').getHours('Mars/' + 'Olympus') => unknown time zone Mars/Olympus
        [timestamp(86400)].all(t, [t.getFullYear(), t.getMonth(), t.getDate(), t.getDayOfMonth()] == [1970, 0, 2, 1])
        timestamp(0).getDayOfWeek() == 4 && timestamp(0).getDayOfYear() == 0 && int(timestamp(7)) == 7
        duration('1h30m').getMinutes() == 90 && duration('1.5s').getMilliseconds() == 1500
        ",
    );
}

#[test]
fn macros_iterate_over_lists_and_maps() {
    check(
        "
        [1, 2, 3].filter(x, x != 2).map(x, x * 2) == [2, 6] && [1, 2, 3].map(x, x > 1, -x) == [-2, -3]
        [[1, 2], [3]].all(x, x.exists(x, x > 1)) && [1].all(x, [2].all(y, [3].all(z, x < y && y < z)))
        {'a': 1, 'b': 2}.exists_one(k, k == 'b') && ![1, 1].exists_one(x, x == 1)
        ['a', 'b'].transformList(i, v, v + string(i)) == ['a0', 'b1']
        {'a': 1, 'b': 2}.transformMap(k, v, v > 1, v * 5) == {'b': 10}
        {'a': 1, 'b': 2}.transformMapEntry(k, v, {v: k}) == {1: 'a', 2: 'b'}
        [7, 7].transformMapEntry(i, v, {v: i}).size() => insert failed: key 7 already exists
        {'a': 1}.all(k, v, k == 'a' && v == 1) && [5, 6].existsOne(i, v, i + v == 7)
        ['ccc', 'a', 'bb'].sortBy(s, size(s)) == ['a', 'bb', 'ccc']
        has({'a': 1}.a) && !has({'a': 1}.b)
        dyn(1).all(x, x) => got 'types.Int', expected iterable type
        cel.bind(x, 2, x) => 1:1: undeclared reference to 'cel' (in container '')
        ",
    );
    let environment = Environment::new().with_bindings();
    check_with(&|source| run_in(&environment, source, &[]), "cel.bind(x, 2, cel.bind(y, x + 1, x * y)) => 6");
}

#[test]
fn optionals_pass_absence_along() {
    check(
        "
        {'a': {'b': 1}}.?a.b.value() == 1 && {'a': {'b': 1}}.?x.b.orValue(7) == 7
        [1][?4].or([1][?0]).value() == 1 && optional.of(1).orValue(1 / 0) == 1
        !has({'a': {'b': 1}}.?x.b) && has({'a': {'b': 1}}.?a.b)
        [?optional.none(), ?optional.of(1), 2] == [1, 2] && {?'a': optional.ofNonZeroValue('')} == {}
        optional.of(2).optMap(x, x + 1) == optional.of(3) && !optional.of([1]).optFlatMap(l, l[?1]).hasValue()
        [1, 2].last().value() == 2 && ![].first().hasValue() && [[1][?0], [1][?1]].unwrapOpt() == [1]
        optional.none().value() => optional.none() dereference
        [1][1] => index out of bounds: 1
        {'a': 1}.b => no such key: b
        ",
    );
}
