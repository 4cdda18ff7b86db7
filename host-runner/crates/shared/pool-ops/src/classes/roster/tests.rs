use proptest::prelude::*;

use super::*;
use crate::classes::RosterFile;

fn names(text: &str) -> Vec<String> {
    let students = parse(text)
        .unwrap_or_else(|problem| panic!("{problem:?} for {text:?}"))
        .students;
    students.into_iter().map(|entry| entry.name).collect()
}

fn display_names(text: &str) -> Vec<String> {
    let students = parse(text).unwrap().students;
    students.into_iter().map(|entry| entry.display_name).collect()
}

#[test]
fn lists_and_tables_yield_the_same_students() {
    for text in [
        "Ada Lovelace\nAlan Turing\nGrace Hopper\n",
        "\u{feff} Ada\u{a0}Lovelace \r\n\r\nAlan  Turing\u{200b}\rGrace Hopper",
        "1. Ada Lovelace\n2) Alan Turing\n• Grace Hopper",
        "Ada Lovelace, Alan Turing; Grace Hopper",
        "Ada Lovelace <ada@example.org>; Alan Turing <alan@example.org>; Grace Hopper <grace@example.org>",
        "Name\nAda Lovelace\nAlan Turing\nGrace Hopper",
        "1\tAda\tLovelace\tF\t7b\n2\tAlan\tTuring\tM\t7b\n3\tGrace\tHopper\tF\t7b",
        "Ada Lovelace,Student\nAlan Turing,Student\nGrace Hopper,Student",
        "\"First name\",\"Last name\",\"Email address\",Groups\nAda,Lovelace,a@example.org,\"A, B\"\nAlan,Turing,t@example.org,\nGrace,Hopper,g@example.org,",
        "username,lastname,firstname\nal,Lovelace,Ada\nat,Turing,Alan\ngh,Hopper,Grace",
        "sep=;\nName;Vorname\nLovelace;Ada\nTuring;Alan\n;\nName;Vorname\nHopper;Grace",
    ] {
        assert_eq!(
            names(text),
            ["Ada Lovelace", "Alan Turing", "Grace Hopper"],
            "{text:?}"
        );
        assert_eq!(parse(text).unwrap().skipped, [""; 0], "{text:?}");
    }
}

#[test]
fn chinese_rosters_keep_the_family_name_first() {
    for text in [
        "张伟\n李\u{3000}娜\n欧阳明",
        "张伟、李娜，欧阳明",
        "张伟 李娜 欧阳明",
        "1、张伟\n2、李娜\n3.欧阳明",
        "2024001 张伟\n2024002 李娜\n2024003 欧阳明",
        "2024001\t张伟\t男\t计科1班\n2024002\t李娜\t女\t计科1班\n2024003\t欧阳明\t男\t计科2班",
        "序号,学号,姓 名,性别\n1,2024001,张伟,男\n2,2024002,李娜,女\n3,2024003,欧阳明,男",
        "学号 姓名 性别\n2024001 张伟 男\n2024002 李娜 女\n2024003 欧阳明 男",
        "学号，姓名\n2024001，张伟\n2024002，李娜\n2024003，欧阳明",
        "名,姓,电子邮件地址\n伟,张,a@example.org\n娜,李,b@example.org\n明,欧阳,c@example.org",
    ] {
        assert_eq!(names(text), ["张伟", "李娜", "欧阳明"], "{text:?}");
    }
}

#[test]
fn unusual_names_are_kept_as_listed() {
    assert_eq!(
        names("Lovelace, Ada\nvan Rossum, Guido"),
        ["Lovelace, Ada", "van Rossum, Guido"]
    );
    assert_eq!(names("Student 1\nStudent 2"), ["Student 1", "Student 2"]);
    assert_eq!(names("ada@example.org\n2024002"), ["ada@example.org", "2024002"]);
    assert_eq!(names("序号,学号\n1,2024001\n2,2024002"), ["2024001", "2024002"]);
}

#[test]
fn titles_and_totals_are_reported_as_skipped() {
    let roster = parse("Class 7b,,\n\nNo,Name,Grade\n1,Ada Lovelace,A\n2,,B\n,Total: 1,").unwrap();
    assert_eq!(roster.students.len(), 1);
    assert_eq!(roster.skipped, ["Class 7b", "2  B", "Total: 1"]);
}

#[test]
fn header_in_another_language_is_not_a_student() {
    for text in [
        "Ism;Familiya\nAda;Lund\nBo;Berg",
        "Фамилия;Имя\nLund;Ada\nBerg;Bo",
        "Voornaam;Achternaam\nAda;Lund\nBo;Berg",
        "Jina;Ukoo;Nambari\nAda;Lund;20240001\nBo;Berg;20240002",
        "Jina kamili;Barua pepe\nAda Lund;a@example.org\nBo Berg;b@example.org",
        "jina;ukoo\nAda;Lund\nBo;Berg",
    ] {
        assert_eq!(names(text), ["Ada Lund", "Bo Berg"], "{text:?}");
    }
    assert_eq!(names("Ime;Udo\nAda;Lund"), ["Ime Udo", "Ada Lund"]);
}

#[test]
fn canvas_gradebook_yields_only_real_students() {
    let login = "4c96f8dbf95063694a3d07b5f26dd8587cba9abb";
    for test_student in [
        format!("\"Student, Test\",9,,{login},7b,"),
        format!("\"prueba, Estudiante de\",9,,{login},7b,"),
        "\"Student, Test\",9,,,7b,".to_owned(),
    ] {
        let text = format!(
            "Student,ID,SIS User ID,SIS Login ID,Section,Quiz (12)\n,,,,,Manual Posting\n    Points Possible,,,,,10.00\n\
             \"Lund, Ada\",1,S1,ada,7b,9.00\n{test_student}"
        );
        assert_eq!(display_names(&text), ["Lund, Ada (ada)"], "{text}");
        assert_eq!(parse(&text).unwrap().skipped.len(), 3, "{text}");
    }

    let split = "LastName,FirstName,ID,SIS Login ID\n    Points Possible,,,\nLund,Ada,1,ada\nStudent,Test,9,";
    assert_eq!(names(split), ["Ada Lund"]);
    assert_eq!(names("Ada Lund\nTest Student"), ["Ada Lund", "Test Student"]);
}

#[test]
fn moodle_export_keeps_the_family_names_in_each_language() {
    for titles in [
        "Prénom,\"Nom de famille\"",
        "Prénom,Nom",
        "Vorname,Nachname",
        "Nombre,Apellido(s)",
        "Nom,Cognoms",
        "Nome,Sobrenome",
        "\"Nome próprio\",Apelido",
        "\"Křestní jméno\",Příjmení",
    ] {
        let text =
            format!("{titles},\"Adresse de courriel\"\nAda,Lund,a@example.org\nAda,Berg,b@example.org");
        assert_eq!(
            display_names(&text),
            ["Ada Lund (a@example.org)", "Ada Berg (b@example.org)"],
            "{titles}"
        );
    }
}

#[test]
fn numbers_that_excel_has_rounded_identify_nobody() {
    for text in [
        "学号,姓名\n2.02401E+11,张伟\n2.02401E+11,张伟",
        "2,02401E+11;张伟\n2,02401E+11;张伟",
        "2E+11 张伟\n2E+11 张伟",
    ] {
        assert_eq!(display_names(text), ["张伟", "张伟 (2)"], "{text:?}");
    }
}

#[test]
fn namesakes_are_told_apart_and_repeated_rows_are_skipped() {
    assert_eq!(display_names("Ada\nada\nAda"), ["Ada", "ada (2)", "Ada (3)"]);
    let text = "学号,姓名\n2024001,张伟\n2024017,张伟\n2024001,张伟";
    assert_eq!(display_names(text), ["张伟 (2024001)", "张伟 (2024017)"]);
    assert_eq!(parse(text).unwrap().skipped, ["2024001 张伟"]);
}

#[test]
fn members_are_recognized_by_identifier_before_name() {
    let members = ["Li Wei (1001)", "Ada"];
    let recognize = |text: &str| -> Vec<Option<&str>> {
        let roster = parse(text).unwrap();
        roster
            .students
            .iter()
            .map(|entry| roster.recognize(entry, &members))
            .collect()
    };
    assert_eq!(recognize("Name,ID\nLi Wei,1002"), [None]);
    assert_eq!(
        recognize("Name,ID\nLi Wei,1002\nLi Wei,1001\nAda,7"),
        [None, Some(members[0]), Some("Ada")]
    );
    assert_eq!(recognize("li wei\nLi Wei"), [Some(members[0]), None]);
}

#[test]
fn identifier_names_the_same_student_under_another_spelling_unless_it_is_shared() {
    let members = [
        "张伟 (2024017)",
        "ada@example.org",
        "Kim (3)",
        "Lin (88001)",
        "Mei (88001)",
    ];
    for (text, expected) in [
        ("2024017,张玮", Some(members[0])),
        ("Name,Email\nAda Lovelace,Ada@example.org", Some(members[1])),
        ("Name,ID\nEva,3", None),
        ("Name,ID\nEva,88001", None),
        ("Name,ID\nEva,2024017\nBen,2024017", None),
    ] {
        let roster = parse(text).unwrap();
        assert_eq!(
            roster.recognize(&roster.students[0], &members),
            expected,
            "{text}"
        );
    }
}

#[test]
fn one_very_long_row_changes_nothing_for_the_others() {
    let long_row = format!("Ada Lovelace,1001{}\n", ",".repeat(50_000));
    let roster = format!("{long_row}Alan Turing,1002\nGrace Hopper,1003");
    assert_eq!(
        parse(&roster),
        parse("Ada Lovelace,1001\nAlan Turing,1002\nGrace Hopper,1003")
    );
    assert_eq!(names(&roster).len(), 3);

    let rows = (2000..12_000).map(|number| format!("N{},{number}\n", "a".repeat(1 + number % 3)));
    let roster = long_row + &rows.collect::<Vec<_>>().concat();
    assert_eq!(parse(&roster), Err(RosterProblem::TooManyStudents { max: 100 }));
}

#[test]
fn unusable_rosters_are_rejected() {
    assert_eq!(parse(" \n---\n"), Err(RosterProblem::NoNames));
    assert_eq!(parse("First name,Last name\n"), Err(RosterProblem::NoNames));
    let with_parents = "Ada Lovelace\tAnne Byron\nAlan Turing\tEthel Turing";
    assert_eq!(parse(with_parents), Err(RosterProblem::AmbiguousColumns));
    assert!(matches!(
        parse(&"a".repeat(61)),
        Err(RosterProblem::NameTooLong { .. })
    ));
    assert_eq!(names(&"Ada\n".repeat(100)).len(), 100);
    assert_eq!(
        parse(&"Ada\n".repeat(101)),
        Err(RosterProblem::TooManyStudents { max: 100 })
    );
}

#[test]
fn files_are_decoded_and_a_guessed_encoding_is_reported() {
    let text = |text: &str, encoding: Option<&str>| RosterFile::Text {
        text: text.to_owned(),
        guessed_encoding: encoding.map(str::to_owned),
    };
    let chinese = "姓名\n张伟\n李娜\n";
    let gbk = b"\xd0\xd5\xc3\xfb\n\xd5\xc5\xce\xb0\n\xc0\xee\xc4\xc8\n";
    let utf16: Vec<u8> = format!("\u{feff}{chinese}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert_eq!(file::decode(&utf16, "en"), text(chinese, None));
    for language in ["en", "zh-CN"] {
        assert_eq!(file::decode(gbk, language), text(chinese, Some("GBK")));
    }
    assert_eq!(
        file::decode(b"J\xfcrgen M\xfcller\nRen\xe9e Wei\xdf", "en"),
        text("Jürgen Müller\nRenée Weiß", Some("windows-1252"))
    );
    assert_eq!(file::decode(b"A\0d\0a\0", "en"), RosterFile::UnmarkedUtf16);
    assert_eq!(file::decode(b"PK\x03\x04", "en"), RosterFile::NotText);
    assert_eq!(file::decode(b"\x89PNG\r\n\x1a\n\0\0", "en"), RosterFile::NotText);
}

proptest! {
    #[test]
    fn display_names_are_distinct_single_lines(text in "(Name|学号|[aA张1 ,;\t\n\r\"，.@()\u{85}\u{7}]){0,40}") {
        let students = parse(&text).unwrap_or_default().students;
        let distinct: HashSet<&str> = students.iter().map(|entry| entry.display_name.as_str()).collect();
        prop_assert_eq!(distinct.len(), students.len());
        prop_assert!(distinct.iter().all(|name| !name.is_empty() && !name.chars().any(char::is_control)));
    }
}
