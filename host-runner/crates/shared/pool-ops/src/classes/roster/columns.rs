//! Finds the columns of a roster that hold names, from the header or else from the cells.

use csv::{ReaderBuilder, Trim};
use input::words::normalize;

use super::person::{Person, full_name, is_full_name, is_identifier, is_name_like, is_rounded_number};
use crate::classes::RosterProblem;

/// Field separators, in order of preference.
const SEPARATORS: [char; 4] = ['\t', ';', ',', '|'];

/// Separators that only a header can establish, because they also occur in plain lists.
const HEADER_ONLY_SEPARATORS: [char; 2] = ['，', ' '];

/// Number of lines that are searched for the header.
const HEADER_LINES_MAX: usize = 20;

// Column titles in lower case, without spaces and punctuation, best first.
const FULL_NAME_TITLES: &str = "fullname studentname displayname firstnamelastname firstnamesurname lastnamefirstname 姓名 学生姓名 學生姓名 学员姓名 全名 氏名 성명 фио піб adsoyad adısoyadı họvàtên họtên imięinazwisko nomcomplet nomecompleto nombrecompleto namalengkap";
/// Titles of the family name if there is a column of given names, and otherwise of the full name.
const NAME_TITLES: &str = "name nom names student students pupil participant schüler 学生 naam navn namn nimi nome nama leerling élève alumno aluno ученик студент 名前 이름 όνομα الاسم";
const GIVEN_NAME_TITLES: &str =
    "firstname givenname forename first studentfirstname vorname prénom prénoms prenom nombre 名 名字";
const FAMILY_NAME_TITLES: &str = "lastname surname familyname last studentlastname nachname familienname nomdefamille cognoms apellidos apellido 姓 姓氏";
/// These count only as a pair, because some are also people's names.
const PAIRED_GIVEN_NAME_TITLES: &str = "voornaam roepnaam fornavn förnamn etunimi eesnimi nomepróprio nome imię křestníjméno jméno krstnémeno meno ime keresztnév \
    prenume vardas vārds ad adı isim ism ismi имя імя име аты όνομα tên 이름 namadepan";
const PAIRED_FAMILY_NAME_TITLES: &str = "achternaam efternavn etternavn efternamn sukunimi perekonnanimi cognome sobrenome \
    apelido apelidos nazwisko příjmení priezvisko prezime priimek vezetéknév nume pavardė uzvārds soyad soyadı soyisim familiya \
    familiyasi фамилия прізвище презиме тегі επώνυμο họ 성 namabelakang";
const IDENTIFIER_TITLES: &str = "studentid studentnumber idnumber numérodidentification idnummer númerodeid matrikelnummer 学号 學號 学籍号 username sisloginid 用户名 email emailaddress adressedecourriel emailadresse direccióndecorreo 邮箱 电子邮件地址 id";

/// The title of a column that only Canvas's gradebook has, in every language.
const CANVAS_LOGIN_TITLE: &str = "sisloginid";
/// Canvas gives its test student a SHA-1 digest as a login.
const CANVAS_TEST_LOGIN_CHARS: usize = 40;

const GENDERS: [&str; 8] = ["男", "女", "m", "f", "w", "d", "male", "female"];

pub(super) type Row = Vec<String>;

/// Where a table starts, and which of its columns describe a student.
#[derive(Debug)]
pub(super) struct Layout {
    /// Byte offset of the header, or of the first row if there is none. Titles precede it.
    pub(super) start: usize,
    pub(super) separator: char,
    header: Option<Row>,
    name: NameColumns,
    /// Columns that may identify a student, best first.
    identifiers: Vec<usize>,
}

#[derive(Debug, Clone, Copy)]
enum NameColumns {
    Full(usize),
    Parts {
        given: usize,
        family: usize,
    },
    /// Two parts of a name whose roles are unknown, and the text to put between them.
    AsListed(usize, usize, &'static str),
}

impl Layout {
    /// Returns `None` if the text is a list rather than a table.
    pub(super) fn detect(text: &str) -> Result<Option<Self>, RosterProblem> {
        match Self::from_header(text) {
            Some(layout) => Ok(Some(layout)),
            None => Self::from_cells(text),
        }
    }

    /// Takes the line with the most known column titles as the header.
    fn from_header(text: &str) -> Option<Self> {
        let mut best: Option<((usize, usize), Self)> = None;
        for (start, line) in lines_with_offsets(text).take(HEADER_LINES_MAX) {
            for separator in SEPARATORS.into_iter().chain(HEADER_ONLY_SEPARATORS) {
                let Some(header) = split_rows(line, separator).pop() else {
                    continue;
                };
                let identifiers = find_columns(&header, IDENTIFIER_TITLES);
                let Some(name) = NameColumns::from_header(&header) else {
                    continue;
                };
                // A space also separates the words of one title, and of a name such as "Student 1".
                if separator == ' ' && (identifiers.is_empty() || line.is_ascii()) {
                    continue;
                }
                if let NameColumns::Full(column) = name
                    && recurs_in_other_rows(text, separator, &header, column)
                {
                    continue;
                }
                let known = identifiers.len()
                    + if matches!(name, NameColumns::Full(_)) {
                        1
                    } else {
                        2
                    };
                let score = (known, header.iter().filter(|title| !title.is_empty()).count());
                if best.as_ref().is_none_or(|(best_score, _)| score > *best_score) {
                    let header = Some(header);
                    best = Some((
                        score,
                        Self {
                            start,
                            separator,
                            header,
                            name,
                            identifiers,
                        },
                    ));
                }
            }
        }
        best.map(|(_, layout)| layout)
    }

    /// Infers the name columns of a table that has no header.
    fn from_cells(text: &str) -> Result<Option<Self>, RosterProblem> {
        let lines: Vec<(usize, &str)> = lines_with_offsets(text)
            .filter(|(_, line)| !line.trim().is_empty())
            .collect();
        let has_cells =
            |line: &str, separator: char| split_rows(line, separator).iter().any(|row| row.len() > 1);
        let separator = SEPARATORS.into_iter().find(|separator| {
            is_majority(&lines, |(_, line)| {
                line.contains(*separator) && has_cells(line, *separator)
            })
        });
        // One line with commas is a list of people, but one line with tabs is a row.
        let Some(separator) = separator.filter(|separator| lines.len() > 1 || *separator == '\t') else {
            return Ok(None);
        };
        let start = lines
            .iter()
            .find(|(_, line)| line.contains(separator))
            .map_or(0, |(start, _)| *start);
        let mut rows = split_rows(&text[start..], separator);
        // The header of an unknown language is left before the table, so that it is reported as skipped.
        let mut start = start;
        if begins_with_titles(&rows) {
            rows.remove(0);
            start += text[start..].find('\n').map_or(0, |end| end + 1);
        }
        let width = rows.iter().map(Vec::len).max().unwrap_or_default();
        let common_width = majority_width(&rows);
        let most_cells =
            |column: usize, test: fn(&str) -> bool| is_majority(&rows, |row| test(cell(row, column)));
        let identifiers: Vec<usize> = (0..common_width)
            .filter(|column| most_cells(*column, is_identifier))
            .collect();
        // Such as the name of the class or the role "Student".
        let is_constant = |column: usize| {
            rows.len() > 2
                && rows
                    .windows(2)
                    .all(|pair| cell(&pair[0], column) == cell(&pair[1], column))
        };
        let names: Vec<usize> = (0..common_width)
            .filter(|column| {
                most_cells(*column, is_name_like) && !most_cells(*column, is_gender) && !is_constant(*column)
            })
            .collect();
        let is_family_name_first =
            separator == ',' && width == 2 && is_majority(&lines, |(_, line)| line.contains(", "));
        let name = match (names.as_slice(), identifiers.first()) {
            ([only], _) | ([], Some(only)) => NameColumns::Full(*only),
            ([first, second], _) if !most_cells(*first, is_full_name) => {
                NameColumns::AsListed(*first, *second, if is_family_name_first { ", " } else { " " })
            }
            ([first, second], _) if is_family_name_first && !most_cells(*second, is_full_name) => {
                NameColumns::AsListed(*first, *second, ", ")
            }
            _ => return Err(RosterProblem::AmbiguousColumns),
        };
        Ok(Some(Self {
            start,
            separator,
            header: None,
            name,
            identifiers,
        }))
    }

    /// Returns whether `row` is the header, which a printed report repeats on each page.
    pub(super) fn is_header(&self, row: &Row) -> bool {
        self.header.as_ref() == Some(row)
    }

    pub(super) fn person(&self, row: &Row) -> Option<Person> {
        let name = match self.name {
            NameColumns::Full(column) => cell(row, column).to_owned(),
            NameColumns::Parts { given, family } => full_name(cell(row, given), cell(row, family)),
            NameColumns::AsListed(first, second, between) => {
                [cell(row, first), cell(row, second)].join(between)
            }
        };
        let mut identifiers = self.identifiers.iter().map(|column| cell(row, *column));
        // Spreadsheets protect the leading zeros of a number by writing it as `="007"`.
        let identifier = identifiers
            .find(|text| !text.is_empty() && !is_rounded_number(text))
            .map(|text| text.trim_matches(['=', '"', '\'']));
        Person::new(&name, identifier).filter(|person| !self.is_test_student(row, person))
    }

    /// Returns whether a row is the account with which a teacher sees a Canvas course as a student. Its name is translated.
    fn is_test_student(&self, row: &Row, person: &Person) -> bool {
        let header = self.header.as_ref();
        let Some(column) = header.and_then(|header| find_columns(header, CANVAS_LOGIN_TITLE).pop()) else {
            return false;
        };

        let login = cell(row, column);
        let is_generated =
            login.len() == CANVAS_TEST_LOGIN_CHARS && login.chars().all(|c| c.is_ascii_hexdigit());
        is_generated || normalize(&person.name) == "test student"
    }
}

impl NameColumns {
    fn from_header(header: &Row) -> Option<Self> {
        let find = |titles: &str| find_columns(header, titles).first().copied();
        if let (Some(given), Some(family)) = (find(PAIRED_GIVEN_NAME_TITLES), find(PAIRED_FAMILY_NAME_TITLES))
        {
            return Some(Self::Parts { given, family });
        }
        let (given, family) = (find(GIVEN_NAME_TITLES), find(FAMILY_NAME_TITLES));
        match (find(FULL_NAME_TITLES), given, family.or(find(NAME_TITLES))) {
            (None, Some(given), Some(family)) => Some(Self::Parts { given, family }),
            // Beside a column of family names, "Name" holds the given names.
            (None, None, Some(name)) if family.is_some() => {
                Some(find(NAME_TITLES).map_or(Self::Full(name), |given| Self::Parts { given, family: name }))
            }
            (full, given, name) => full.or(given).or(name).map(Self::Full),
        }
    }
}

/// Splits text into rows of trimmed cells, and drops empty rows.
pub(super) fn split_rows(text: &str, separator: char) -> Vec<Row> {
    let rows: Vec<Row> = match (separator, u8::try_from(separator)) {
        (' ', _) => text
            .lines()
            .map(|line| line.split_whitespace().map(str::to_owned).collect())
            .collect(),
        (_, Ok(delimiter)) => {
            let mut builder = ReaderBuilder::new();
            builder
                .delimiter(delimiter)
                .has_headers(false)
                .flexible(true)
                .trim(Trim::All);
            // Reading valid UTF-8 from memory cannot fail.
            let records = builder
                .from_reader(text.as_bytes())
                .into_records()
                .filter_map(Result::ok);
            records
                .map(|record| record.iter().map(str::to_owned).collect())
                .collect()
        }
        (_, Err(_)) => return split_rows(&text.replace(separator, ","), ','),
    };
    rows.into_iter()
        .filter(|row| row.iter().any(|cell| !cell.is_empty()))
        .collect()
}

/// Returns whether the first row is a header, by a word above a column of numbers or addresses, or by lacking the capitals
/// that all other rows have.
fn begins_with_titles(rows: &[Row]) -> bool {
    let [first, rest @ ..] = rows else {
        return false;
    };
    let is_code = |text: &str| text.contains(|c: char| c.is_numeric() || c == '@');
    let is_titled = |column: usize| {
        let title = cell(first, column);
        let below = |test: &dyn Fn(&str) -> bool| rest.iter().all(|row| test(cell(row, column)));
        (is_name_like(title) && below(&is_code))
            || (!title.is_empty() && !is_gender(title) && below(&is_gender))
    };
    let has_capital = |row: &Row| row.iter().any(|cell| cell.contains(char::is_uppercase));
    let is_lower_case = !has_capital(first) && first.iter().all(|cell| cell.contains(char::is_lowercase));
    !rest.is_empty()
        && ((0..first.len()).any(is_titled)
            || (is_lower_case && rest.len() > 1 && rest.iter().all(has_capital)))
}

/// Returns whether a cell of `row` is a value rather than a title, as "Student" is in a column of roles.
fn recurs_in_other_rows(text: &str, separator: char, row: &Row, column: usize) -> bool {
    let lines = text.lines().take(HEADER_LINES_MAX);
    let mut rows = lines.flat_map(|line| split_rows(line, separator));
    let is_title = |other: &Row| other.iter().filter(|cell| !cell.is_empty()).count() == 1;
    rows.any(|other| other != *row && !is_title(&other) && cell(&other, column) == cell(row, column))
}

/// Returns whether `text` is the title of a column of identifiers, as found above a list that has no names.
pub(super) fn is_identifier_title(text: &str) -> bool {
    !find_columns(&vec![text.to_owned()], IDENTIFIER_TITLES).is_empty()
}

/// Returns the positions of the columns that have one of `titles`, in the order of the titles.
fn find_columns(header: &Row, titles: &str) -> Vec<usize> {
    // A remark in parentheses, such as "(required)", is not part of the title.
    let key = |title: &String| {
        normalize(title)
            .chars()
            .take_while(|c| *c != '(')
            .filter(|c| c.is_alphanumeric())
            .collect()
    };
    let keys: Vec<String> = header.iter().map(key).collect();
    titles
        .split(' ')
        .filter_map(|title| keys.iter().position(|key| key == title))
        .collect()
}

fn lines_with_offsets(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.split_inclusive('\n').scan(0, |end, line| {
        let start = *end;
        *end += line.len();
        Some((start, line))
    })
}

fn cell(row: &Row, column: usize) -> &str {
    row.get(column).map_or("", String::as_str)
}

/// Returns the number of columns that most rows have. No later column can hold most rows' names, and searching those of
/// one very long row would take time in the square of the file's size.
fn majority_width(rows: &[Row]) -> usize {
    let mut widths: Vec<usize> = rows.iter().map(Vec::len).collect();
    widths.sort_unstable_by(|a, b| b.cmp(a));
    widths.get(rows.len() / 2).copied().unwrap_or_default()
}

fn is_majority<T>(items: &[T], test: impl Fn(&T) -> bool) -> bool {
    items.iter().filter(|item| test(item)).count() * 2 > items.len()
}

fn is_gender(text: &str) -> bool {
    GENDERS.contains(&normalize(text).as_str())
}
